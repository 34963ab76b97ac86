import { execFileSync } from "node:child_process";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, logIn, test } from "./support/fixtures";
import { manifest } from "./support/manifest";

const run = { command: "sleep", args: ["infinity"] };

test.beforeEach(() => test.slow());

test("an open page follows a third-party workload from creation to removal @slow", async ({
  page,
  cluster,
}) => {
  await page.goto("/ui/workloads/Witness/wren?ns=default");
  await expect(page.getByText("This object does not exist")).toBeVisible();
  const archive = fileURLToPath(
    new URL("../../tests/compatibility/fixtures/0b69562f/data.tar.xz", import.meta.url),
  );
  const manifests = join(cluster.directory, "git/platform/kelson");
  execFileSync("tar", ["-xf", archive, "-C", manifests, "witness.wasm"]);
  await cluster.commit(
    {
      "kelson/witness.yaml": manifest("Framework", "default/witness", {
        component: { path: "witness.wasm" },
      }),
      "kelson/wren.yaml": manifest("Witness", "default/wren", { run }),
    },
    "<b>Add</b> a third-party workload",
  );
  await expect(page.getByRole("table", { name: "Tasks" })).toContainText("Running", {
    timeout: 120_000,
  });
  await expect(page.getByRole("region", { name: "Origin" })).toContainText("<b>Add</b>");
  await cluster.commit({ "kelson/wren.yaml": null }, "Remove the third-party workload");
  await expect(page.getByText("This object does not exist")).toBeVisible();
});

test("a long pipeline is paged, and its graph is bounded and confined to the namespace @slow", async ({
  page,
  nodes,
}) => {
  const cluster = await nodes.bootstrap(1);
  const chain = Array.from({ length: 120 }, (_, index) =>
    manifest("Job", `shop/step-${index + 101}`, {
      run,
      after: [{ workload: `Job/step-${index + 100}` }],
    }),
  );
  const dependsOn = [{ kind: "Job", namespace: "data", name: "private", until: "accepted" }];
  chain.push(
    manifest("Job", "shop/step-100", { run }, { dependsOn }),
    manifest("Job", "data/private", { run }),
  );
  await page.goto(`${cluster.url}/ui/workloads?sort=name`);
  await logIn(page, await cluster.token("tenant"));
  await expect(page.getByText("No workloads in shop")).toBeVisible();
  await cluster.commit({ "kelson/chain.yaml": chain.join("") }, "Add a long pipeline");
  await expect(page.getByText("1–50 of 121")).toBeVisible();
  await page.getByRole("button", { name: "Next" }).click();
  await expect(page.getByRole("cell").first()).toHaveText("shop/step-150");

  await page.getByLabel("Filter workloads").fill("step-100");
  const response = page.waitForResponse(/\/v1\/object\/dependencies/);
  await page.getByRole("link", { name: "shop/step-100" }).click();
  expect((await (await response).json()).nodes).toContainEqual({
    object: { kind: "Job", namespace: "data", name: "private" },
    status: null,
  });
  await expect(page.getByText("The nearest 100 objects")).toBeVisible();
});

test("a busy log is bounded, pauses on scrolling and follows again @slow", async ({
  page,
  cluster,
}) => {
  const script = String.raw`seq 30000; while printf '\033[32mtick\033[0m %s\n' $$((n+=1)); do sleep 0.2; done`;
  await cluster.commit(
    {
      "kelson/verbose.yaml": manifest("Service", "default/verbose", {
        run: { command: "sh", args: ["-c", script] },
      }),
    },
    "Add a verbose service",
  );
  await page.goto("/ui/workloads/Service/verbose?tab=logs");
  const last = page.locator(".log-line > span").last();
  await expect(page.getByText("the last 10,000 lines")).toBeVisible();
  await expect(last).toHaveText(/^tick \d+$/);
  await expect(last).toBeInViewport();
  expect(await page.locator(".log-line").count()).toBeLessThan(100);
  await page.getByRole("region", { name: "Log output" }).hover();
  await page.mouse.wheel(0, -100_000);
  await expect(last).toHaveText(/^\d+$/);
  await page.getByRole("button", { name: "Jump to latest" }).click();
  await expect(last).toHaveText(/^tick \d+$/);
  await cluster.commit({ "kelson/verbose.yaml": null }, "Remove the verbose service");
});

test("a Route lists its redirects, restrictions and TCP listeners @slow", async ({
  page,
  cluster,
}) => {
  const commit = (spec: Record<string, unknown>) =>
    cluster.commit({ "kelson/door.yaml": manifest("Route", "default/door", spec) }, "Set a Route");
  const rules = page.getByRole("table", { name: "Rules" });
  await commit({
    hosts: ["a.test"],
    access: { sourceRanges: ["10.0.0.0/8"] },
    rules: [{ redirect: { host: "b.test" } }],
  });
  await page.goto("/ui/workloads/Route/door?ns=default");
  await expect(rules).toContainText(/Redirect: host=b.test.*allowed ranges/);
  // A commit that removed the ranges would be held.
  await commit({
    ingressPool: "inner",
    access: { sourceRanges: ["10.0.0.0/8"] },
    tcp: [{ listen: 5432, service: "db", port: "sql" }],
  });
  await expect(rules).toContainText(/TCP 5432.*db:sql/);
  await expect(page.getByRole("region", { name: "Details" })).toContainText("inner");
  await cluster.commit({ "kelson/door.yaml": null }, "Remove the Route");
});
