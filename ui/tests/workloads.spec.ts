import { checkAccessibility, expect, test } from "./support/fixtures";

test("workloads are filtered and sorted through the URL @slow", async ({ page }) => {
  await page.goto("/ui/workloads");
  const names = page.locator("tbody td:first-child");
  await page.getByLabel("Label selector").fill("team=data");
  await page.getByLabel("Kind").selectOption("Job");
  await page.getByRole("button", { name: "Name", exact: true }).click();
  await expect(names).toHaveText(["data/extract", "data/load", "data/transform"]);
  await page.getByRole("button", { name: "Name", exact: true }).click();
  await page.reload();
  await expect(names).toHaveText(["data/transform", "data/load", "data/extract"]);
  await checkAccessibility(page);
  await page.getByLabel("Filter workloads").pressSequentially("5% &");
  await expect(page.getByLabel("Filter workloads")).toHaveValue("5% &");
  await page.getByRole("link", { name: "Clear the filters" }).click();
  await expect(page.getByRole("link", { name: "shop/payments" })).toBeVisible();
});

test("a Service shows its rollout, commit, tasks, endpoints, usage and manifest", async ({
  page,
}) => {
  await page.goto("/ui/workloads/Service/checkout?ns=shop");
  await expect(page.locator("[aria-current=step]")).toContainText(/1 instance\s*Waiting/);
  await expect(page.getByRole("region", { name: "Diagnosis" })).toContainText("step 1 of 2");
  await expect(page.getByRole("region", { name: "Origin" })).toContainText(
    /Release checkout 2\.4\.0.*Platform Team/,
  );
  await checkAccessibility(page);
  for (const [name, content] of Object.entries({
    Tasks: /checkout\.0.*node-\d/,
    Endpoints: /127\.0\.0\.1:\d+/,
    Usage: /Used[\d.]+ [KM]iB\s*Requested2 GiB/,
    Manifest: /instances: 4.*kelson\/checkout\.yaml/s,
    Events: /Reason/,
  })) {
    await page.getByRole("tab", { name }).click();
    await expect(page.getByRole("tabpanel", { name })).toContainText(content);
  }
});

test("a Job shows its dependencies and runs @slow", async ({ page }) => {
  await page.goto("/ui/workloads/Job/transform?ns=data");
  const nodes = page.getByRole("region", { name: "Dependency graph" }).getByRole("link");
  await expect(nodes).toContainText(["extract", "transform", "load"]);
  await nodes.last().click();
  await expect(page.getByRole("heading", { level: 1 })).toHaveText("load");
  await page.getByRole("tab", { name: "Runs" }).click();
  await expect(page.getByRole("table", { name: "Runs" })).toContainText("Succeeded");
  await page.getByRole("link", { name: "Logs of run 1" }).click();
  await expect(page.getByRole("button", { name: "Download stdout" })).toBeVisible();
});

test("a Stateful shows its plans and replicas @slow", async ({ page }) => {
  await page.goto("/ui/workloads/Stateful/store?ns=data&tab=plans");
  await expect(page.getByRole("region", { name: "deploy" })).toContainText("Complete");
  await expect(page.getByRole("region", { name: "backup" })).toContainText("Tasks: dump");
  await page.getByRole("tab", { name: "Replicas" }).click();
  await expect(page.getByRole("link", { name: /^server/ })).toHaveCount(2);
});

for (const colorScheme of ["light", "dark"] as const) {
  test(`every workload tab is accessible in the ${colorScheme} theme @slow`, async ({ page }) => {
    test.slow();
    await page.emulateMedia({ colorScheme });
    for (const [path, tabs] of Object.entries({
      "Service/web?ns=shop": [
        "Tasks",
        "Timeline",
        "History",
        "Requests",
        "Logs",
        "Usage",
        "Terminal",
        "Endpoints",
        "Manifest",
        "Events",
      ],
      "Job/load?ns=data": ["Runs", "Summary"],
      "Stateful/store?ns=data": ["Plans", "Replicas"],
    })) {
      await page.goto(`/ui/workloads/${path}`);
      for (const name of tabs) {
        await page.getByRole("tab", { name }).click();
        await expect(page.getByRole("progressbar")).toHaveCount(0);
        await checkAccessibility(page);
      }
    }
  });
}
