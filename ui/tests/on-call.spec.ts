import { checkAccessibility, expect } from "./support/fixtures";
import { act, test } from "./support/project";

test("the merged logs of four replicas leave kelson ui responsive in three tabs @slow", async ({
  context,
  nodes,
  cluster,
  project,
}) => {
  const run = { command: "sh", args: ["-c", "echo started; exec sleep infinity"] };
  await project.deploy({ "app.yaml": project.service("v1", { instances: 4, run }) }, "Add the app");
  const token = await cluster.token("reader");
  await nodes.cluster.kelson(
    "login",
    new URL(cluster.url).host,
    "--token",
    token,
    "--context",
    "a",
  );
  const nextLink = nodes.spawn("ui", ["ui", "--no-browser", "--context", "a"]);
  for (let tab = 0; tab < 3; tab++) {
    const [page, link] = [await context.newPage(), new URL(await nextLink())];
    await page.goto(link.href);
    await expect(page.getByRole("button", { name: "Account: reader" })).toBeVisible();
    await page.goto(`${link.origin}/ui/workloads/Service/app?ns=${project.name}&tab=logs`);
    const names = async () => (await page.locator(".log-line cite").allTextContents()).sort();
    await expect.poll(names).toEqual(["app.0", "app.1", "app.2", "app.3"]);
    if (tab < 2) continue;
    await page.getByRole("tab", { name: "History" }).click();
    await expect(page.getByRole("table", { name: "Releases" })).toContainText("Current");
  }
});

test("the timeline names a commit, and one workload is rolled back @slow", async ({
  page,
  project,
}) => {
  await project.deploy({ "app.yaml": project.service("v1") }, "Add the app");
  await project.kelson("suspend", "--source", project.source, "--reason", "one push");
  await project.repository.commit({ "app.yaml": project.service("v2") }, "Release <b>v2</b>");
  const tip = await project.push({ "README.md": "typo" }, "Fix a typo");
  await project.kelson("resume", "--source", project.source);
  await project.healthy(tip);
  await page.goto(`/ui/history?source=${project.source}&to=${tip}`);
  await expect(page.getByText("1 object changed")).toBeVisible();
  await page.goto(`/ui/workloads/Service/app?ns=${project.name}&tab=timeline`);
  await expect(page.getByRole("table", { name: "Timeline" })).toContainText("Release <b>v2</b>");
  await expect(page.getByRole("figure", { name: "Memory over time" })).toBeVisible();
  await checkAccessibility(page);
  await act(page, "Roll back", '"v1"', { Reason: "v2 is slow" });
  await page.getByRole("tab", { name: "History" }).click();
  await expect(page.getByRole("row", { name: /Rolled back/ })).toContainText("Release <b>v2</b>");
  await page.goto(`/ui/workloads/Service/app?ns=${project.name}`);
  await expect(page.getByRole("region", { name: "Origin" })).toContainText("Add the app");
  await expect(page.getByText("This object differs from git")).toBeHidden();
});

test("a namespace shows the workloads and Routes of its children @slow", async ({
  page,
  project,
}) => {
  const child = `${project.name}/child`;
  const route = {
    hosts: [`${project.name}.test`],
    rules: [{ path: "/", service: "app", port: "http" }],
  };
  const inChild = (manifest: string) => manifest.replace(`"${project.name}"`, `"${child}"`);
  await project.push(
    {
      "app.yaml": inChild(project.service("v1", { ports: [{ name: "http" }], readiness: "none" })),
      "route.yaml": inChild(project.manifest("Route", "site", route)),
    },
    "Add a site",
  );
  await page.goto(`/ui/workloads?namespace=${project.name}&all=true`);
  await page.getByRole("link", { name: /child\/\s*site/ }).click();
  await expect(page.getByRole("region", { name: "Details" })).toContainText(`${project.name}.test`);
  await expect(page.getByRole("table", { name: "Backends" })).toContainText("1 of 1 ready");
});

test("a team sees the failures and the history of its namespace @slow", async ({ pageAs }) => {
  const page = await pageAs("tenant");
  await page.goto("/ui/workloads/Service/payments?ns=shop&tab=history");
  await expect(page.getByRole("table", { name: "Failures" })).toContainText("payments.0");
  await page.goto("/ui/history");
  await expect(page.getByRole("table", { name: "History rows" })).toContainText("checkout");
});
