import { execFile } from "node:child_process";
import { mkdir, rm, writeFile } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";

/** File contents by path; `null` deletes the file. */
export type Files = Record<string, string | null>;

/** A git repository that a cluster can track at `url`. */
export class Repository {
  constructor(readonly path: string) {}

  static async create(path: string): Promise<Repository> {
    await mkdir(path, { recursive: true });
    const repository = new Repository(path);
    await repository.git("init", "-q", "-b", "main");
    await repository.git("config", "user.name", "Platform Team");
    await repository.git("config", "user.email", "platform@example.com");
    return repository;
  }

  get url(): string {
    return `file://${this.path}`;
  }

  async git(...args: string[]): Promise<string> {
    const env = { ...process.env, GIT_CONFIG_GLOBAL: "/dev/null", GIT_CONFIG_NOSYSTEM: "1" };
    return (await promisify(execFile)("git", args, { cwd: this.path, env })).stdout.trim();
  }

  /** Returns the hash of the new commit. */
  async commit(files: Files, message: string): Promise<string> {
    for (const [name, content] of Object.entries(files)) {
      const file = join(this.path, name);
      await mkdir(dirname(file), { recursive: true });
      await (content === null ? rm(file, { force: true }) : writeFile(file, content));
    }
    await this.git("add", "-A");
    await this.git("commit", "-q", "--allow-empty", "-m", message);
    return this.git("rev-parse", "HEAD");
  }
}
