import { readdirSync, readFileSync } from "node:fs";
import { expect } from "@playwright/test";
import { eventually } from "./cluster";
import type { Nodes } from "./nodes";

const SEED = new URL("../seed/", import.meta.url);

function manifest(name: string): string {
  return readFileSync(new URL(name, SEED), "utf8");
}

/** Starts three members and three agents with healthy, failing, pending and drifted workloads. */
export async function seed(nodes: Nodes): Promise<void> {
  const cluster = await nodes.bootstrap(3);
  const firstPort = Number(process.env.KELSON_UI_FIRST_PORT ?? 19_000);
  for (const [index, zone] of ["a", "b", "c"].entries()) {
    const port = firstPort + 30 * index;
    await nodes.addAgent(`node-${index + 1}`, [
      ...["--cpus", "8", "--memory", "16Gi", "--disk", "200Gi"],
      ...["--attribute", `zone=west-${zone}`, "--port-range", `${port}-${port + 29}`],
    ]);
  }
  const files = readdirSync(SEED).map((name) => [`kelson/${name}`, manifest(name)]);
  await cluster.commit(Object.fromEntries(files), "Deploy the shop and the data pipeline");
  for (const name of ["web", "api", "checkout", "cache", "markup"]) {
    await cluster.kelson("wait", name, "-n", "shop", "--timeout", "2m");
  }
  const canary = manifest("checkout.yaml").replace("2.3.1", "2.4.0");
  await cluster.commit({ "kelson/checkout.yaml": canary }, "Release checkout 2.4.0 as a canary");
  await cluster.kelson("set", "cache", "-n", "shop", "spec.instances=2");
  await cluster.kelson("wait", "store", "-n", "data", "--timeout", "2m");
  await eventually(async () => {
    expect(await cluster.kelson("tasks", "load", "-n", "data")).toContain("finished");
    expect(await cluster.kelson("tasks", "payments", "-n", "shop")).toMatch(/failed|exited/);
  });
}
