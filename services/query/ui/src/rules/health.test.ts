import { expect, test } from "vitest";
import { troubleOf } from "./health";

test("missing data are told apart from other errors", () => {
  const lastError = "incomplete data: east is missing; west is missing";
  const messages = ["east is missing", "west is missing"];
  expect(troubleOf({ health: "err", lastError })).toEqual({ kind: "aborted", messages });
  expect(troubleOf({ health: "ok", lastError })).toEqual({ kind: "partial", messages });
  expect(troubleOf({ health: "err", lastError, missing: ["a; b"] })?.messages).toEqual(["a; b"]);
  expect(troubleOf({ health: "err", lastError: "timeout" })).toEqual({ kind: "failed", messages: ["timeout"] });
  expect(troubleOf({ health: "ok" })).toBeUndefined();
});
