// Prints the licenses of all packages that are bundled into dist/app.js.

import { readdirSync, readFileSync } from "node:fs";

const { packages } = JSON.parse(readFileSync("package-lock.json", "utf8"));
const bundled = Object.entries(packages).filter(([path, info]) => path !== "" && !info.dev && !info.optional);
for (const [path, { version, license }] of bundled) {
  const file = readdirSync(path).find((name) => /^licen[cs]e/i.test(name));
  const text = file ? readFileSync(`${path}/${file}`, "utf8").trim() : "";
  console.log(`${path.replace(/^.*node_modules\//, "")} ${version} (${license})\n\n${text}\n\n${"-".repeat(72)}\n`);
}
