import { join } from "node:path";
import type { Page } from "@playwright/test";
import { checkAccessibility, expect } from "./support/fixtures";
import { button, test } from "./support/project";

/** Asks for more CPU than any agent has, so that no task starts and nothing is downloaded. */
async function reviewOversized(page: Page): Promise<void> {
  await page.getByLabel("cpus", { exact: true }).fill("900");
  await button(page, "Review the plan").click();
  await expect(page.getByText("valkey cannot run on this cluster")).toBeVisible();
}

test("a package is found, configured, planned and downloaded as a patch", async ({
  page,
  cluster,
}) => {
  await page.goto("/ui/packages?source=Source/platform&q=redis");
  await page.getByRole("list", { name: "Catalog" }).getByRole("link").click();
  await expect(page.getByRole("heading", { name: "Failover" })).toBeVisible();
  await page.getByRole("link", { name: "Install", exact: true }).click();

  const replicas = page.getByLabel("replicas", { exact: true });
  await expect(replicas).toHaveValue("3");
  await page.getByLabel("Profile").selectOption("dev");
  await expect(replicas).toHaveValue("1");
  await replicas.fill("99");
  await button(page, "Review the plan").click();
  await expect(replicas).toHaveAccessibleDescription(/99 is above the maximum/);
  await expect(replicas).toBeFocused();
  await checkAccessibility(page);

  await replicas.fill("1");
  await reviewOversized(page);
  await expect(button(page, "Download the patch")).toBeDisabled();
  await page.getByLabel("Install anyway").check();
  const download = page.waitForEvent("download");
  await button(page, "Download the patch").click();
  const patch = await (await download).path();
  await (await cluster.repository("clone")).git("apply", "--check", patch);
});

test("kelson dev commits an install, and shows its progress and addresses @slow", async ({
  page,
  nodes,
}) => {
  const repository = await nodes.cluster.repository("dev");
  const data = join(nodes.cluster.directory, "dev");
  const flags = ["--data-dir", data, "--listen", "127.0.0.1:0", "--container-runtime", "none"];
  const listeners = ["--dns", "127.0.0.1:0", "--ingress", "127.0.0.1:0"];
  const next = nodes.spawn("dev", ["dev", repository.path, ...flags, ...listeners, "-o", "json"]);
  const { ui } = JSON.parse(await next());
  await page.goto(`${ui}packages/valkey/install`);
  await reviewOversized(page);
  await checkAccessibility(page);
  await page.getByLabel("Install anyway").check();
  await button(page, "Commit and install").click();
  await expect(page.getByRole("region", { name: "Connect" })).toContainText(
    "kelson secret show valkey-password",
  );
  await expect(page.getByRole("table", { name: "Objects" })).toContainText("default/valkey");
  await checkAccessibility(page);
  expect(await repository.git("log", "--format=%s")).toMatch(/^Install valkey/);

  await page.getByRole("link", { name: "Packages" }).first().click();
  await expect(page.getByRole("table", { name: "Instances" })).toContainText("default/valkey");
  await checkAccessibility(page);
});

test("a README shows markup as text, and a reader cannot install @slow", async ({ pageAs }) => {
  const page = await pageAs("reader");
  const markup = "<img src=x onerror=alert(1)>";
  await page.route("**/v1/packages", async (route) => {
    const json = await (await route.fetch()).json();
    for (const item of json.items) {
      item.readme = `${markup}\n\n[run](javascript:alert(1)) ![logo](/logo.png) **bold**`;
    }
    await route.fulfill({ json });
  });
  await page.goto("/ui/packages/valkey?source=Source/platform");
  const readme = page.locator(".markdown");
  await expect(readme).toContainText(markup);
  await expect(readme.locator("strong")).toHaveText("bold");
  await expect(readme.locator("img, a")).toHaveCount(0);
  await checkAccessibility(page);

  await page.getByRole("link", { name: "Install", exact: true }).click();
  await reviewOversized(page);
  await expect(page.getByText("requires the operator role")).toBeVisible();
  await expect(button(page, "Download the patch")).toBeDisabled();
});
