/** API responses that are shared between components and refreshed while the page is visible. */

import { useEffect } from "preact/hooks";
import { Store, useStore } from "../common/store";
import { type ApiResponse, callApi, encode, type Params } from "./client";

export interface ApiState<T> {
  /** The last successful response. It stays after a failed refresh. */
  response?: ApiResponse<T>;
  /** Set if the last request failed. */
  error?: Error;
  /** Time of the last successful response, in ms. */
  updatedAt?: number;
}

/** A response younger than this is reused when another component needs it, in ms. */
const MAX_AGE = 5_000;

/** Polls one API path with fixed parameters. */
class Poller<T> extends Store<ApiState<T>> {
  private readonly watchers = new Set<{ interval: number }>();
  private timer?: ReturnType<typeof setTimeout>;
  private isLoading = false;

  constructor(
    private readonly path: string,
    private readonly params: Params,
  ) {
    super({});
    document.addEventListener("visibilitychange", () => this.schedule());
  }

  /** Requests the data now, and then at every `interval` (ms; 0 for once) until the returned function is called. */
  watch(interval: number): () => void {
    const watcher = { interval: interval || Number.POSITIVE_INFINITY };
    this.watchers.add(watcher);
    if (Date.now() - (this.get().updatedAt ?? 0) > MAX_AGE) void this.refresh();
    else this.schedule();
    return () => {
      this.watchers.delete(watcher);
      this.schedule();
    };
  }

  async refresh(): Promise<void> {
    if (this.isLoading) return;
    this.isLoading = true;
    try {
      const response = await callApi<T>(this.path, this.params, { previous: this.get().response });
      this.set({ response, updatedAt: Date.now() });
    } catch (error) {
      this.set({ ...this.get(), error: error as Error });
    }
    this.isLoading = false;
    this.schedule();
  }

  /** Schedules the next request. A page in the background sends none. */
  private schedule(): void {
    clearTimeout(this.timer);
    const interval = Math.min(...[...this.watchers].map((watcher) => watcher.interval));
    if (!Number.isFinite(interval) || document.hidden || this.isLoading) return;
    const delay = (this.get().updatedAt ?? 0) + interval - Date.now();
    // After an error `updatedAt` is old: wait a whole interval instead of retrying at once.
    this.timer = setTimeout(() => void this.refresh(), this.get().error ? interval : Math.max(0, delay));
  }
}

const pollers = new Map<string, Poller<unknown>>();

/**
 * Returns the response of an API path and refreshes it every `interval` ms, or never if 0. Components share the requests. Without a
 * path, nothing is requested.
 */
export function useApi<T>(
  path: string | undefined,
  params: Params = {},
  interval = 0,
): ApiState<T> & { refresh: () => void } {
  const key = `${path}?${encode(params)}`;
  let poller = pollers.get(key) as Poller<T> | undefined;
  if (!poller) {
    poller = new Poller<T>(path ?? "", params);
    pollers.set(key, poller);
  }
  const state = useStore(poller);
  useEffect(() => (path ? poller.watch(interval) : undefined), [poller, interval]);
  return { ...state, refresh: () => void poller.refresh() };
}
