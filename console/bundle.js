// What `build.js` and `serve.js` have in common.

import { fileURLToPath } from "node:url";

/** The options of esbuild. */
export const OPTIONS = {
  // The settings of the type checker must not change the bundle.
  tsconfigRaw: {},
  absWorkingDir: fileURLToPath(new URL(".", import.meta.url)),
  entryPoints: ["src/app.jsx", "src/app.css", "src/index.html", "src/icon.svg"],
  loader: { ".html": "copy", ".svg": "copy" },
  outdir: "dist",
  bundle: true,
  format: "esm",
  target: ["chrome123", "firefox124", "safari17.5"],
  jsx: "automatic",
  jsxImportSource: "preact",
  write: false,
};
