import { expect, test } from "vitest";
import { explains, type Finding } from "./findings";

const finding = (address: string, check = "ports", summary = ""): Finding => ({
  check,
  severity: "warning",
  summary,
  places: [{ name: "", address }],
  since: null,
  consequence: "",
  remedy: "",
  command: null,
});

test("a warning belongs to the findings with its whole address or its limit", () => {
  const warning = "Check the store at 10.0.0.12:10901. It reached --store.limits.request-series=2";
  expect(explains(finding("10.0.0.12:10901"), warning)).toBe(true);
  for (const other of ["0.0.0.12:10901", "10.0.0.12:1090", ""]) expect(explains(finding(other), warning)).toBe(false);
  expect(explains(finding("", "limit-reached", "The limit --store.limits.request-series=2."), warning)).toBe(true);
  expect(explains(finding("10.0.0.12:10901", "limit-reached", "The limit --query.timeout."), warning)).toBe(false);
});
