import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import {
  closeSync,
  mkdirSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  symlinkSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { fileURLToPath } from "node:url";
import { expect } from "@playwright/test";
import { BINARY, Cluster, eventually } from "./cluster";

/** The compilation cache that the kernels of all tests share: see tools/testkit/src/compiled.rs. */
const COMPILED = fileURLToPath(new URL("../../../target/tmp/compiled", import.meta.url));

/** Saves a member the compilation of the built-in schedulers. */
function shareCompiled(dataDirectory: string): void {
  for (const path of [COMPILED, dataDirectory]) mkdirSync(path, { recursive: true, mode: 0o700 });
  rmSync(join(dataDirectory, "components"), { recursive: true, force: true });
  symlinkSync(COMPILED, join(dataDirectory, "components"));
}

/** The processes of a real cluster on loopback, in a temporary directory. */
export class Nodes {
  readonly cluster = new Cluster(mkdtempSync(join(tmpdir(), "kelson-ui-")));
  private readonly processes = new Map<string, ChildProcess>();

  /** Starts a long-running command, and returns a function that reads its next line of stdout. */
  spawn(name: string, args: string[], env: NodeJS.ProcessEnv = {}): () => Promise<string> {
    const log = join(this.cluster.directory, `${name}.log`);
    const stderr = openSync(log, "a");
    const child = spawn(BINARY, args, {
      cwd: this.cluster.directory,
      env: { ...this.cluster.env, ...env },
      stdio: ["pipe", "pipe", stderr],
    });
    closeSync(stderr);
    this.processes.set(name, child);
    if (!child.stdout) throw new Error(`${name} has no stdout`);
    const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
    return async () => {
      const { value, done } = await lines.next();
      if (done) throw new Error(`${name} exited:\n${readFileSync(log, "utf8")}`);
      return value;
    };
  }

  /** Bootstraps the members `control-1` and up, which track an empty source `platform`. */
  async bootstrap(members: number, flags: string[] = []): Promise<Cluster> {
    const { cluster } = this;
    for (let number = 1; number <= members; number++) {
      const name = `control-${number}`;
      const data = ["--data-dir", join(cluster.directory, name)];
      const identity = ["--name", name, "--listen", "127.0.0.1:0"];
      if (number === 1) await cluster.kelson("kernel", "init", ...data, ...identity);
      shareCompiled(join(cluster.directory, name));
      const joining = number === 1 ? [] : [...(await this.joinArguments("member")), ...identity];
      await this.spawn(name, ["kernel", ...joining, ...data, "--supervised", ...flags])();
      await eventually(async () => {
        const { items } = await cluster.json<{ items: { role: string }[] }>("members");
        expect(items.filter((member) => member.role === "voter")).toHaveLength(number);
      });
    }
    // Adds the other members to the credentials, so that commands fail over.
    await cluster.kelson("access", "renew");
    const repository = await cluster.repository("platform");
    await repository.commit({ "kelson/.keep": "" }, "Create the repository");
    const options = ["--all-kinds", "--interval", "1s", "--spec", "{may: {tcpPorts: [5432]}}"];
    await cluster.kelson("source", "add", "platform", repository.url, ...options);
    return cluster;
  }

  async addAgent(name: string, flags: string[]): Promise<void> {
    this.spawn(name, [
      ...["agent", ...(await this.joinArguments("agent")), "--name", name, "--stop-tasks"],
      ...["--data-dir", join(this.cluster.directory, name), "--container-runtime", "none"],
      ...["--default-sandbox", "none"],
      ...flags,
    ]);
    await eventually(async () => expect(await this.cluster.kelson("agents")).toContain(name));
  }

  private async joinArguments(role: string): Promise<string[]> {
    const token = await this.cluster.kelson("token", "create", "--role", role);
    return ["join", new URL(this.cluster.url).host, "--token", token];
  }

  async kill(name: string, signal: NodeJS.Signals = "SIGKILL"): Promise<void> {
    const child = this.processes.get(name);
    if (!child) throw new Error(`no process is named ${name}`);
    if (child.kill(signal)) await once(child, "exit");
  }

  /** Stops the newest process first, so that agents can report their stopped tasks. */
  async stop(): Promise<void> {
    for (const name of [...this.processes.keys()].reverse()) await this.kill(name, "SIGTERM");
    rmSync(this.cluster.directory, { recursive: true, force: true, maxRetries: 5 });
  }
}
