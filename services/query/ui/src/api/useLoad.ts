import { useEffect, useState } from "preact/hooks";

export interface Loaded<T> {
  value?: T;
  error?: Error;
}

/** Loads a value whenever `key` changes. When only `round` changes, the last value stays until the next one is there. */
export function useLoad<T>(load: (signal: AbortSignal) => Promise<T>, key: unknown, round?: unknown): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { key: unknown }>();
  useEffect(() => {
    const controller = new AbortController();
    const finish = (loaded: Loaded<T>) => !controller.signal.aborted && setState({ ...loaded, key });
    load(controller.signal).then(
      (value) => finish({ value }),
      (error: Error) => finish({ error }),
    );
    return () => controller.abort();
  }, [key, round]);
  return state && state.key === key ? state : {};
}
