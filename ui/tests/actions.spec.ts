import { checkAccessibility, expect } from "./support/fixtures";
import { act, button, test } from "./support/project";

test("a restart whose response is lost is applied and audited once", async ({
  page,
  project,
  cluster,
}) => {
  await project.deploy({ "app.yaml": project.service("v1") }, "Add the app");
  await page.goto(`/ui/workloads/Service/app?ns=${project.name}`);
  let sent = 0;
  await page.route("**/v1/requests", async (route) => {
    const response = await route.fetch();
    sent += 1;
    await (sent === 1 ? route.abort() : route.fulfill({ response }));
  });
  await act(page, "Restart", "app.0");
  expect(sent).toBe(2);
  const audit = (await cluster.kelson("audit")).split("\n");
  const restarts = audit.filter((line) => line.includes(project.name) && line.includes("restart"));
  expect(restarts).toEqual([expect.stringMatching(/admin.*\bui\b/)]);
});

test("a user without the role sees the effect and cannot confirm @slow", async ({ pageAs }) => {
  for (const [user, path, label, isAllowed] of [
    ["reader", "workloads/Service/web?ns=shop", "Restart", false],
    ["tenant", "workloads/Service/web?ns=shop", "Restart", true],
    ["tenant", "sources/Source/platform", "Suspend sync", false],
    ["operator", "sources/Source/platform", "Suspend sync", true],
  ] as const) {
    const page = await pageAs(user);
    await page.goto(`/ui/${path}`);
    await button(page, label).click();
    const dialog = page.getByRole("dialog");
    await expect(dialog).toContainText(/affected tasks|Tasks keep running/);
    await expect(dialog.getByText("requires the operator role")).toBeVisible({
      visible: !isAllowed,
    });
    await expect(button(dialog, label)).toBeEnabled({ enabled: isAllowed });
    await checkAccessibility(page);
    await page.close();
  }
});

test("a job runs with variables and is cancelled @slow", async ({ page, project }) => {
  const run = { command: "sh", args: ["-c", "if printenv REGION; then exec sleep 600; fi"] };
  await project.deploy({ "job.yaml": project.manifest("Job", "report", { run }) }, "Add a job");
  await page.goto(`/ui/workloads/Job/report?ns=${project.name}`);
  await button(page, "Run now").click();
  const variables = page.getByLabel("Environment variables");
  await variables.fill("A=1\nwest");
  await expect(variables).toHaveJSProperty(
    "validationMessage",
    "Line 2 must have the form NAME=VALUE.",
  );
  await page.keyboard.press("Escape");
  await act(page, "Run now", "A new run starts", { "Environment variables": "REGION=west=1" });
  await expect(async () =>
    expect(await project.kelson("logs", "report")).toContain("west=1"),
  ).toPass();
  await act(page, "Cancel runs", "1 affected task");
  await expect.poll(() => project.kelson("jobs", "history", "report")).toContain("cancelled");
});

test("a rollout is steered, a workload suspended and a task stopped @slow", async ({
  page,
  project,
}) => {
  const spec = {
    instances: 2,
    update: { minHealthyTime: "100ms", steps: [{ share: 1, soak: "1h" }] },
  };
  await project.deploy({ "app.yaml": project.service("v1", spec) }, "Add the app");
  const second = await project.push({ "app.yaml": project.service("v2", spec) }, "Release v2");
  await page.goto(`/ui/workloads/Service/app?ns=${project.name}`);
  await act(page, "Pause rollout", "No further slots");
  await act(page, "Resume rollout", "paused by admin");
  await act(page, "Promote rollout", "step 1 of 1");
  await project.healthy(second);

  await act(page, "Suspend sync", "Tasks keep running", { Reason: "load test" });
  await expect(page.getByRole("status").filter({ hasText: "Sync is suspended" })).toContainText(
    /admin.*load test/,
  );
  await project.kelson("set", "app", "spec.instances=3");
  await expect.poll(() => project.kelson("drift")).toContain("open");
  await button(page, "Resume sync").click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("/spec/instances");
  await button(dialog, "Resume sync").click();
  await expect(dialog.getByRole("alert")).toContainText("reverts the manual change");
  await dialog.getByLabel("Resume sync anyway").check();
  await button(dialog, "Resume sync").click();
  await expect.poll(() => project.kelson("history", "app")).toContain("restored");

  await page
    .getByRole("row", { name: /app\.0.*Running/ })
    .getByRole("link", { name: "app.0" })
    .click();
  await act(page, "Stop", "stop signal");
  await expect(page.getByText("Killed", { exact: true }).first()).toBeVisible();
});

test("an agent is cordoned, drained and resumed @slow", async ({ page, cluster }) => {
  const drain = async (): Promise<unknown> => {
    const { items } = await cluster.json<{ items: { name: string; drain: unknown }[] }>("agents");
    return items.find(({ name }) => name === "node-3")?.drain;
  };
  await page.goto("/ui/agents");
  await page.getByRole("link", { name: "node-3" }).click();
  await expect(page.getByRole("heading", { name: "node-3" })).toBeVisible();
  await act(page, "Cordon", "no new tasks");
  expect(await cluster.kelson("agents")).toContain("cordoned");
  await act(page, "Drain", "affected task", { Reason: "new disk" });
  expect(await drain()).toMatchObject({ reason: "new disk" });
  await act(page, "Resume", "accepts new tasks");
  expect(await drain()).toBeNull();
});
