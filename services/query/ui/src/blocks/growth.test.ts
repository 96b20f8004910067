import { expect, test } from "vitest";
import { bytesByDay, DAY } from "./growth";

test("blocks count for the days that they cover", () => {
  const block = (from: number, to: number, bytes: number) => ({ minTime: from * DAY, maxTime: to * DAY, bytes });
  expect(bytesByDay([block(0, 3, 30), block(2.5, 3.5, 4), block(4, 4, 9)], 5 * DAY, 4)).toEqual([10, 12, 2, 0]);
});
