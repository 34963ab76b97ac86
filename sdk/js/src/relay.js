// The thread that talks to `kelson framework test --serve`. A scheduler's imports return at once
// and Node's pipes do not, so the test's own thread sleeps while this one waits.

import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { workerData } from "node:worker_threads";

/** @import { MessagePort } from "node:worker_threads" */

/** @type {{ program: string, port: MessagePort, bell: Int32Array }} */
const { program, port, bell } = workerData;

/** @param {{ line: string } | { fault: string }} answer */
function tell(answer) {
  port.postMessage(answer);
  Atomics.add(bell, 0, 1);
  Atomics.notify(bell, 0);
}

const kelson = spawn(program, ["framework", "test", "--serve"]);
let complaints = "";
kelson.stderr.setEncoding("utf8").on("data", (text) => (complaints += text));
// Why it takes no more is told when it has ended.
kelson.stdin.on("error", () => {});
kelson.on("error", ({ message }) => {
  tell({ fault: `cannot run ${program}: ${message}; put kelson on PATH, or set KELSON_BIN` });
});
kelson.on("close", (code, signal) => {
  tell({ fault: `${program} has ended with ${signal ?? `status ${code}`}\n${complaints}` });
});
createInterface({ input: kelson.stdout }).on("line", (line) => tell({ line }));
port.on("message", (line) => kelson.stdin.write(`${line}\n`));
