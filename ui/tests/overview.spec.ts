import { checkAccessibility, expect, test } from "./support/fixtures";

test("the overview explains what is broken and links to the failing task's log", async ({
  page,
}) => {
  await page.goto("/ui/");
  const card = (name: string) => page.getByRole("region", { name });
  await expect(card("Capacity").getByRole("img", { name: "Memory used" })).toBeVisible();
  await expect(card("Recent commits")).toContainText("Platform Team");
  await expect(card("Needs attention")).not.toContainText("default/platform");
  await checkAccessibility(page);

  await page.getByLabel("Namespace", { exact: true }).selectOption("shop");
  await expect(card("Needs attention")).toContainText("shop/search");
  await expect(card("Needs attention")).not.toContainText("shop/web");
  await expect(card("Rollouts in progress")).toContainText("shop/checkout");
  await page.getByRole("link", { name: "Logs of payments.0" }).click();
  await expect(card("Log output")).toContainText("INFO starting payments");
  await expect(card("Log output")).toContainText("FATAL cannot connect to ledger-db");
  await expect(page.getByRole("alert")).toContainText("Exit code 1");
});

test("a user of one namespace starts there and is denied nothing @slow", async ({ pageAs }) => {
  const page = await pageAs("tenant");
  const denied: string[] = [];
  page.on("response", (response) => response.status() === 403 && denied.push(response.url()));
  await page.goto("/ui/");
  await expect(page.getByRole("img", { name: "Memory used" })).toBeVisible();
  await expect(page.getByLabel("Namespace", { exact: true }).getByRole("option")).toHaveText([
    "shop",
  ]);
  await expect(page.getByRole("link", { name: "Agents" })).toBeHidden();
  await page.getByRole("link", { name: "shop/payments" }).click();
  await expect(page.getByRole("table", { name: "Tasks" })).toContainText("payments.0");
  expect(denied).toEqual([]);

  await page.goto("/ui/workloads/Job/load?ns=data");
  await expect(page.getByRole("alert")).toContainText("Permission denied");
});
