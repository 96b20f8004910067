// The rules for the web UI and its tests. integration/tools/lint downloads ESLint, and runs it in the root of the repository.
//
// ESLint is not among the packages of the UI: it needs an older TypeScript, and each `cargo install` would download it.
import { createRequire } from "node:module";

const require = createRequire(new URL("../../.tools/eslint/", import.meta.url));
const { defineConfig } = require("eslint/config");
const globals = require("globals");
const javascript = require("@eslint/js");
const typescript = require("typescript-eslint");

export default defineConfig(
  javascript.configs.recommended,
  {
    files: ["**/*.{ts,tsx}"],
    extends: [typescript.configs.recommended],
  },
  {
    files: ["**/src/**/*.{ts,tsx}"],
    extends: [typescript.configs.recommendedTypeChecked],
    languageOptions: { parserOptions: { projectService: true } },
  },
  {
    // The browser tests run in Node.js, and pass functions to the page.
    files: ["**/*.{js,mjs}"],
    languageOptions: { globals: { ...globals.node, ...globals.browser } },
  },
);
