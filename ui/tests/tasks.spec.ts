import { readFile } from "node:fs/promises";
import { checkAccessibility, expect, test } from "./support/fixtures";

const MARKUP = '<img src=x onerror="alert(1)"><script>alert(2)</script><b>bold</b>';

test("a log streams, is searchable and downloadable, and shows markup as text", async ({
  page,
}) => {
  await page.goto("/ui/tasks?q=markup");
  await page.getByRole("link", { name: /^markup\.0/ }).click();
  const log = page.getByRole("region", { name: "Log output" });
  const newest = log.locator("time").last();
  const before = (await newest.getAttribute("datetime")) ?? "";
  await checkAccessibility(page);
  await expect(newest).not.toHaveAttribute("datetime", before);

  await page.getByLabel("Search the log").fill("ALERT(");
  await expect(log.locator(".log-line > span")).toHaveText([MARKUP]);
  await expect(log.locator("mark")).toHaveText(["alert(", "alert("]);
  await expect(log.locator("img, script, b")).toHaveCount(0);
  await page.getByLabel("Regex").check();
  await expect(page.getByText("Invalid regular expression")).toBeVisible();
  await page.getByLabel("Stream").selectOption("stderr");
  await expect(log).toHaveText("No lines match.");

  const download = page.waitForEvent("download");
  await page.getByRole("button", { name: "Download stdout" }).click();
  expect(await readFile(await (await download).path(), "utf8")).toContain(MARKUP);
  await page.getByRole("tab", { name: "Details" }).click();
  await expect(page.getByRole("region", { name: "Placement" })).toContainText(/node-\d/);
});

test("an operator gets a terminal and a reader does not", async ({ page, pageAs }) => {
  const path = "/ui/workloads/Service/web?ns=shop&tab=terminal";
  await page.goto(path);
  await page.getByRole("button", { name: "Connect" }).click();
  await expect(page.getByText("Connected.")).toBeVisible();
  await page.keyboard.type("echo /$((6*7))?\n");
  await expect(page.locator(".xterm-rows")).toContainText("/42?");
  await page.keyboard.press("Shift+Escape");
  await page.keyboard.press("Enter");
  await expect(page.getByText("Disconnected.")).toBeVisible();
  await page.getByLabel("Command").fill("sh -c 'exit 3'");
  await page.keyboard.press("Enter");
  await expect(page.getByText("The command exited with status 3.")).toBeVisible();

  const reader = await pageAs("reader");
  await reader.goto(path);
  await expect(reader.getByRole("tabpanel")).toContainText("requires the operator role");
});
