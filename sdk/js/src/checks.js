// What is wrong with a task template beyond its schema: names that must meet, paths that must stay
// inside, variables that must be there.

import { durationOf } from "./quantity.js";

/** @import { Document, Problem } from "./types.js" */

/** @typedef {(pointer: string, fault: string | undefined) => void} Tell */

const NUL = "must not hold a NUL character";
/** Names that the agent gives to every task, beside its ports. */
const GIVEN = [
  "PATH", "HOME", "TMPDIR", "HOST",
  "KELSON_TASK_ID", "KELSON_NAMESPACE", "KELSON_SLOT", "KELSON_SOCKET",
];

/**
 * Finds all that is wrong with the template that a normalised specification is.
 * @param {Document} spec
 * @param {readonly string[]} given The variables that its scheduler gives to tasks.
 */
export function problemsOf(spec, given) {
  /** @type {Problem[]} */
  const problems = [];
  /** @type {Tell} */
  const tell = (pointer, message) => {
    if (message) problems.push({ pointer, message });
  };
  const ports = checkPorts(spec, tell);
  for (const probe of ["health", "readiness"]) checkProbe(spec, probe, ports, tell);
  // A limit below a page of memory is 0.
  if (["0", "1Ki", "2Ki", "3Ki"].includes(spec.resources?.memory)) {
    const fault = "must be more than nothing, or each task would be ended as it begins: 64Mi";
    tell("/resources/memory", fault);
  }
  checkPaths(spec, tell);
  checkVolumes(spec, tell);
  checkVariables(spec, ports, given, tell);
  if ((durationOf(spec.stop?.grace ?? "") ?? 0) > 3_600_000) {
    tell("/stop/grace", "must be 1h at the most: an agent that is drained waits for it");
  }
  return problems;
}

/**
 * Returns the names of the ports, in order.
 * @param {Document} spec
 * @param {Tell} tell
 */
function checkPorts(spec, tell) {
  /** @type {Set<string>} */
  const names = new Set();
  const numbers = new Set();
  for (const [place, { name, port }] of (spec.ports ?? []).entries()) {
    if (names.has(name)) {
      const fault = `there are two ports named '${name}': give each a name of its own`;
      tell(`/ports/${place}/name`, fault);
    }
    if (numbers.has(port)) tell(`/ports/${place}/port`, `port ${port} is asked for twice`);
    names.add(name);
    if (port !== undefined) numbers.add(port);
  }
  return [...names].sort();
}

/**
 * @param {Document} spec
 * @param {string} probe
 * @param {string[]} ports
 * @param {Tell} tell
 */
function checkProbe(spec, probe, ports, tell) {
  for (const kind of ["http", "tcp"]) {
    const port = spec[probe]?.[kind]?.port;
    if (port === undefined || ports.includes(port)) continue;
    const known = ports.join(", ") || `none: add \`ports: [{name: ${port}}]\``;
    tell(`/${probe}/${kind}/port`, `no port is named '${port}'; there are ${known}`);
  }
  for (const part of ["interval", "timeout"]) {
    if (durationOf(spec[probe]?.[part] ?? "") === 0) {
      tell(`/${probe}/${part}`, "must be longer than nothing: 1s");
    }
  }
}

/**
 * Says why a path would leave the task's directory.
 * @param {string} path
 */
function faultOfPath(path) {
  if (path.startsWith("/")) {
    return "must be relative to the task's directory: drop the slash in front";
  }
  if (path.split("/").includes("..")) return "must stay inside the task's directory: no '..'";
  return path.includes("\0") ? NUL : undefined;
}

/**
 * Writes a path so that each of its parts ends in a slash.
 * @param {string} path
 */
function normal(path) {
  const parts = path.split("/").filter((part) => part !== "" && part !== ".");
  return parts.map((part) => `${part}/`).join("");
}

/**
 * @param {Document} spec
 * @param {Tell} tell
 */
function checkPaths(spec, tell) {
  tell("/run/workdir", faultOfPath(spec.run?.workdir ?? ""));
  const taken = new Set();
  for (const [place, { path }] of (spec.run?.files ?? []).entries()) {
    const own = normal(path);
    let fault = faultOfPath(path);
    if (own === "" || path.endsWith("/")) fault ??= "must name a file, not a directory";
    if (taken.has(own)) fault ??= `'${path}' is laid out twice`;
    if (!fault) taken.add(own);
    tell(`/run/files/${place}/path`, fault);
  }
}

/**
 * @param {Document} spec
 * @param {Tell} tell
 */
function checkVolumes({ run, volumes = [] }, tell) {
  if (volumes.length === 0) return;
  /** @type {{ path: string }[]} */
  const files = run?.files ?? [];
  const taken = files.map(({ path }) => ({ path, parts: normal(path) }));
  const names = new Set();
  for (const [place, { name, size, path }] of volumes.entries()) {
    if (names.has(name)) {
      const fault = `there are two volumes named '${name}': give each a name of its own`;
      tell(`/volumes/${place}/name`, fault);
    }
    names.add(name);
    if (size === "0") {
      tell(`/volumes/${place}/size`, "must be more than nothing, or no disk is kept for it: 1Gi");
    }
    const own = normal(path);
    const other = taken.find(({ parts }) => own.startsWith(parts) || parts.startsWith(own));
    let fault = faultOfPath(path);
    if (own === "") fault ??= "must name a directory inside the task's: data";
    if (other) fault ??= `'${other.path}' is there already; give it a place of its own`;
    if (!fault) taken.push({ path, parts: own });
    tell(`/volumes/${place}/path`, fault);
  }
}

/**
 * @param {Document} spec
 * @param {string[]} ports
 * @param {readonly string[]} given
 * @param {Tell} tell
 */
function checkVariables(spec, ports, given, tell) {
  const known = new Set([...GIVEN, ...given]);
  if (ports.length === 1) known.add("PORT");
  for (const port of ports) known.add(`PORT_${port.toUpperCase().replaceAll("-", "_")}`);
  if (spec.resources?.gpus !== undefined) known.add("KELSON_GPUS").add("CUDA_VISIBLE_DEVICES");
  for (const [name, value] of Object.entries(spec.run?.env ?? {})) {
    known.add(name);
    if (typeof value === "string" && value.includes("\0")) tell(`/run/env/${name}`, NUL);
  }
  const commands = {
    "/run": spec.run,
    "/health/command": spec.health?.command,
    "/readiness/command": spec.readiness?.command,
  };
  for (const [pointer, command] of Object.entries(commands)) {
    for (const [place, text] of (command?.args ?? []).entries()) {
      const fault = faultOfVariables(text, known) ?? (text.includes("\0") ? NUL : undefined);
      tell(`${pointer}/args/${place}`, fault);
    }
  }
  for (const [place, { template, content }] of (spec.run?.files ?? []).entries()) {
    if (template && content) tell(`/run/files/${place}/content`, faultOfVariables(content, known));
  }
}

/**
 * Finds the first `${NAME}` that will not be there, or the first dollar that says nothing.
 * @param {string} text
 * @param {Set<string>} known
 */
function faultOfVariables(text, known) {
  for (let at = text.indexOf("$"); at >= 0; at = text.indexOf("$", at + 1)) {
    at += 1;
    if (text[at] === "$") continue;
    if (text[at] !== "{") return "has a single $: write $$ for a dollar, ${NAME} for a variable";
    const end = text.indexOf("}", at);
    if (end < 0) return "has a ${ without its }; write $$ for a dollar";
    const name = text.slice(at + 1, end);
    if (!known.has(name)) {
      const hint =
        name === "PORT"
          ? "PORT is there where a task has one port; take ${PORT_<NAME>}"
          : "write $$ for a dollar";
      return `takes \${${name}}, which is neither in env nor given to every task; ${hint}`;
    }
    at = end;
  }
  return undefined;
}
