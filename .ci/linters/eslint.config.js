// The rules of `.ci/lint` for JavaScript. Paths are relative to the root of the repository, where it runs ESLint.

import js from "@eslint/js";
import globals from "globals";

export default [
  js.configs.recommended,
  { rules: { eqeqeq: ["error", "smart"], "no-eval": "error", "no-var": "error", "prefer-const": "error" } },
  { files: ["**/*.jsx"], languageOptions: { parserOptions: { ecmaFeatures: { jsx: true } } } },
  { ignores: ["console/src/**"], languageOptions: { globals: globals.node } },
  // The console's tests contain functions that run in the page.
  { files: ["console/src/**", "tests/console/**"], languageOptions: { globals: globals.browser } },
  {
    files: ["crates/cli/src/shell/js/**"],
    rules: {
      "no-restricted-syntax": [
        "error",
        { selector: "Literal[regex]:not(CallExpression[callee.name='quiet'] > Literal)", message: "Use quiet() of regexp.js." },
      ],
    },
  },
  {
    files: ["tests/drivers/mongosh/**"],
    languageOptions: { sourceType: "script", globals: { ...globals.mongo, MinKey: "readonly", MaxKey: "readonly" } },
  },
  {
    files: ["tests/shell/scripts/**"],
    languageOptions: { sourceType: "commonjs", globals: { ...globals.mongo, db: "writable", EJSON: "readonly", NumberDecimal: "readonly" } },
  },
];
