import js from "@eslint/js";
import globals from "globals";

const dashboard = "internal/dashboard/static/**";

export default [
  js.configs.recommended,
  { ignores: [dashboard], languageOptions: { globals: globals.node } },
  // Browser tests also contain functions that run in the page.
  { files: [dashboard, "test/browser/**"], languageOptions: { globals: globals.browser } },
];
