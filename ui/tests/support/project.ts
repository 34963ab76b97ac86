import { randomBytes } from "node:crypto";
import { expect, type Locator, type Page } from "@playwright/test";
import type { Cluster } from "./cluster";
import { test as base } from "./fixtures";
import type { Files, Repository } from "./repository";

/** A source of one test, with a namespace of the same name. It is deleted with its objects. */
export class Project {
  constructor(
    private readonly cluster: Cluster,
    readonly repository: Repository,
    readonly name: string,
  ) {}

  get source(): string {
    return `Source/${this.name}`;
  }

  manifest(kind: string, name: string, spec: object, lifecycle?: object): string {
    const metadata = { name, namespace: this.name, lifecycle };
    return JSON.stringify({ apiVersion: "kelson/v1", kind, metadata, spec }, null, 2);
  }

  service(version: string, spec: object = {}, lifecycle?: object): string {
    const run = { command: "sleep", args: ["infinity"], env: { VERSION: version } };
    const update = { minHealthyTime: "100ms" };
    return this.manifest("Service", "app", { instances: 1, run, update, ...spec }, lifecycle);
  }

  kelson(...args: string[]): Promise<string> {
    return this.cluster.kelson(...args, "-n", this.name);
  }

  async push(files: Files, message: string): Promise<string> {
    const revision = await this.repository.commit(files, message);
    await this.cluster.kelson("source", "fetch", this.source);
    return revision;
  }

  async deploy(files: Files, message: string): Promise<string> {
    const revision = await this.push(files, message);
    await this.healthy(revision);
    return revision;
  }

  async healthy(revision: string, source: string = this.source): Promise<void> {
    const status = async (): Promise<object | undefined> => {
      const { sources } = await this.cluster.json<{ sources: { name: string }[] }>("status", "-A");
      return sources.find(({ name }) => name === source);
    };
    await expect
      .poll(status, { intervals: [150] })
      .toMatchObject({ applied: revision, health: "Healthy" });
  }
}

export const test = base.extend<{ project: Project }>({
  project: async ({ cluster }, use) => {
    const name = `team-${randomBytes(2).toString("hex")}`;
    const project = new Project(cluster, await cluster.repository(name), name);
    await cluster.kelson(
      "source",
      "add",
      name,
      project.repository.url,
      "--branch",
      "main",
      "--all-kinds",
    );
    await expect.poll(() => cluster.kelson("source")).toContain(project.source);
    await use(project);
    await cluster.kelson("source", "remove", project.source);
    type Row = Record<"kind" | "namespace" | "name", string>;
    const { objects } = await cluster.json<{ objects: Row[] }>("status", "-A");
    // The list is ordered by kind, so an Environment is deleted before its Services.
    for (const row of objects.filter(({ namespace }) => namespace.startsWith(name))) {
      const target = [`${row.kind}/${row.name}`, "-n", row.namespace];
      await cluster.kelson("drift", "orphans", "--delete", ...target).catch((error: Error) => {
        // A deleted instance of a fleet takes its objects with it.
        if (!error.message.includes("K0302")) throw error;
      });
    }
  },
});

export function button(scope: Page | Locator, name: string): Locator {
  return scope.getByRole("button", { name, exact: true });
}

/** Opens an action, checks that its effect contains `effect`, and confirms it. */
export async function act(
  scope: Page | Locator,
  label: string,
  effect: string,
  fields: Record<string, string> = {},
): Promise<void> {
  const opener = button(scope, label);
  await opener.click();
  const dialog = opener.page().getByRole("dialog");
  await expect(dialog).toContainText(effect);
  for (const [name, value] of Object.entries(fields)) await dialog.getByLabel(name).fill(value);
  await button(dialog, label).click();
  await expect(dialog).toBeHidden();
}
