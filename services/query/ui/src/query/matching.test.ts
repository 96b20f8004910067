import { expect, test } from "vitest";
import { joinsOf, matchGroups, obstacles, suggestedModifier } from "./matching";
import { exprOf } from "./syntax";

const errors = ["500", "503"].map((code) => ({ __name__: "a", job: "x", code }));
const totals = ["x", "y"].map((job) => ({ __name__: "b", job }));

test("the label that keeps series apart is found", () => {
  const groups = matchGroups(exprOf("a / b"), errors, totals);
  expect(groups.map((group) => obstacles(group, groups))).toEqual([
    { code: "" },
    { code: "" },
    { code: "500" },
    { code: "500", job: "x" },
  ]);
  expect(suggestedModifier(exprOf("a / b"), groups)).toBe("ignoring (code) group_left ()");
});

test.each([
  ["a / on (job) b", ["ambiguous", "unmatched"]],
  ["a / on (job) group_right b", ["ambiguous", "unmatched"]],
  ["a / ignoring (code) group_left b", ["unmatched", "matched"]],
  ["a and on () b", ["matched"]],
])("the modifiers of %s apply", (expr, states) =>
  expect(matchGroups(exprOf(expr), errors, totals).map((group) => group.state)).toEqual(states),
);

test("operands keep their modifiers, and numbers are not matched", () => {
  expect(joinsOf("(a / b offset 1d) > 2 * time()").map(({ args }) => args.map((arg) => arg.text))).toEqual([
    ["a", "b offset 1d"],
  ]);
});
