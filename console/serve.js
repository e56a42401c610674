// For work on the page without compiling Rust: a proxy in front of a node, which replaces the page's files with a
// fresh build of `src/`. The node's headers stay, and with them its Content-Security-Policy.
//
//   node serve.js http://ADMIN-ADDRESS [PORT]

import { context } from "esbuild";
import { createServer, request } from "node:http";
import { basename } from "node:path";
import { OPTIONS } from "./bundle.js";

const [node, port = 8000] = process.argv.slice(2);
if (!URL.canParse(node)) {
  console.error("Usage: node serve.js http://ADMIN-ADDRESS [PORT]");
  process.exit(2);
}
const bundler = await context({ ...OPTIONS, sourcemap: "inline" });

async function freshFile(url) {
  if (url.startsWith("/api/")) return undefined;
  const { outputFiles } = await bundler.rebuild();
  return outputFiles.find(({ path }) => basename(path) === (url.slice(1) || "index.html"));
}

async function forward(incoming, outgoing) {
  const { url: path, method, headers } = incoming;
  const file = await freshFile(path);
  const reply = await new Promise((resolve, reject) => {
    const upstream = incoming.pipe(request(node, { path, method, headers, agent: false }, resolve)).on("error", reject);
    outgoing.on("close", () => upstream.destroy());
  });
  if (!file) return reply.pipe(outgoing.writeHead(reply.statusCode, reply.headers));
  for (const name of ["content-encoding", "content-length", "etag"]) delete reply.headers[name];
  outgoing.writeHead(200, reply.headers).end(file.contents);
}

createServer((incoming, outgoing) =>
  forward(incoming, outgoing).catch((error) => outgoing.writeHead(502).end(error.message)),
).listen(port, "127.0.0.1", () => console.log(`http://127.0.0.1:${port}`));
