// The historical data of the servers.

const DAY = 86_400_000;

/** The bad days in the data of the servers: every fourth week, as in integration/src/history.rs. */
export const badDays = () =>
  Array.from({ length: 100 }, (_, i) =>
    new Date(Date.UTC(2026, 0, 1) + (28 * i + 12) * DAY).toISOString().slice(0, 10),
  );
