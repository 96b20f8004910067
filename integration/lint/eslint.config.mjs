// The rules for all TypeScript and JavaScript files. integration/tools/lint downloads ESLint, and runs it in the root of the repository.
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
    files: ["**/*.{js,cjs,mjs}"],
    languageOptions: { globals: globals.node },
  },
  {
    // The browser tests run in Node.js, and pass functions to the page.
    files: ["services/query/ui/**/*.{js,mjs}"],
    languageOptions: { globals: globals.browser },
  },
);
