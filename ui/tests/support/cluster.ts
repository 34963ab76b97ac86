import { execFile } from "node:child_process";
import { readFileSync } from "node:fs";
import { delimiter, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { expect } from "@playwright/test";
import { type Files, Repository } from "./repository";

export const BINARY: string =
  process.env.KELSON_BINARY ??
  fileURLToPath(new URL("../../../target/debug/kelson", import.meta.url));

/** `tenant` is an operator of the namespace `shop` only. */
export type User = "admin" | "operator" | "reader" | "tenant";

/** Retries an assertion about a cluster until it holds. */
export async function eventually(check: () => Promise<unknown>): Promise<void> {
  await expect(check).toPass({ timeout: 120_000, intervals: [200] });
}

/** A client of the test cluster in a directory. `Nodes` runs its processes. */
export class Cluster {
  constructor(readonly directory: string) {}

  /** The environment of the administrator's commands, isolated from the developer's settings. */
  get env(): NodeJS.ProcessEnv {
    const inherited = Object.entries(process.env).filter(
      ([name]) => !name.startsWith("KELSON_") || name === "KELSON_UI_DIR",
    );
    return {
      ...Object.fromEntries(inherited),
      PATH: `${dirname(BINARY)}${delimiter}${process.env.PATH}`,
      XDG_CONFIG_HOME: join(this.directory, "config"),
      XDG_STATE_HOME: join(this.directory, "state"),
      KELSON_CREDENTIALS: join(this.directory, "control-1/admin.credentials"),
      KELSON_DNS_UPSTREAM: "none",
    };
  }

  /** The origin of the first member. */
  get url(): string {
    return this.memberUrl("control-1");
  }

  memberUrl(name: string): string {
    return JSON.parse(readFileSync(join(this.directory, name, "kernel.json"), "utf8")).address;
  }

  /** Runs a command as the administrator and returns its stdout. Throws if it fails. */
  async kelson(...args: string[]): Promise<string> {
    const options = { env: this.env, cwd: this.directory, maxBuffer: 64 << 20 };
    return (await promisify(execFile)(BINARY, args, options)).stdout.trim();
  }

  async json<T>(...args: string[]): Promise<T> {
    return JSON.parse(await this.kelson("-o", "json", ...args));
  }

  token(user: User): Promise<string> {
    const role = user === "tenant" ? ["operator", "-n", "shop"] : [user];
    return this.kelson("token", "create", "--name", user, "--ttl", "24h", "--role", ...role);
  }

  repository(name: string): Promise<Repository> {
    return Repository.create(join(this.directory, "git", name));
  }

  /** Commits to the source `platform`, and returns the hash once the revision is applied. */
  async commit(files: Files, message: string): Promise<string> {
    const hash = await new Repository(join(this.directory, "git/platform")).commit(files, message);
    await eventually(async () =>
      expect(await this.kelson("history", "-o", "json")).toContain(hash),
    );
    return hash;
  }
}
