// Runs the `*.test.ts` of the project in the current folder with node:test. Node 20 reads no
// TypeScript, so esbuild translates them first. Arguments are passed on to Node.

import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";

const FOLDER = ".kelson/test";

/**
 * @param {string} program
 * @param {string[]} words
 */
function run(program, words) {
  const { error, status } = spawnSync(program, words, { stdio: "inherit" });
  if (error) console.error(`cannot run ${program}: ${error.message}; run \`npm install\``);
  if (status !== 0) process.exit(status ?? 1);
}

const tests = readdirSync(".").filter((name) => name.endsWith(".test.ts"));
if (tests.length === 0) {
  console.error("there is no *.test.ts in this folder");
  process.exit(1);
}
run("esbuild", [
  ...tests,
  "--bundle",
  "--platform=node",
  "--format=esm",
  "--packages=external",
  "--external:#kelson*",
  "--sourcemap",
  "--log-level=warning",
  `--outdir=${FOLDER}`,
]);
const built = tests.map((name) => `${FOLDER}/${name.replace(/ts$/, "js")}`);
run(process.execPath, ["--enable-source-maps", "--test", ...process.argv.slice(2), ...built]);
