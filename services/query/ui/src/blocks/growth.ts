import type { Block } from "./types";

export const DAY = 86_400_000;

/** Returns the bytes that the data of each day take, the oldest first. The size of a block is spread evenly over its time. */
export function bytesByDay(
  blocks: Pick<Block, "minTime" | "maxTime" | "bytes">[],
  end: number,
  days: number,
): number[] {
  return Array.from({ length: days }, (_, i) => {
    const from = end - (days - i) * DAY;
    return blocks.reduce((sum, { minTime, maxTime, bytes }) => {
      const overlap = Math.min(maxTime, from + DAY) - Math.max(minTime, from);
      return overlap > 0 ? sum + (bytes * overlap) / (maxTime - minTime) : sum;
    }, 0);
  });
}
