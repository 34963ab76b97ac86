import { defineConfig } from "@playwright/test";
import { launchOptions } from "./tests/support/chromium";

export default defineConfig({
  testDir: "tests",
  globalSetup: "./tests/support/setup.ts",
  // The specs share one cluster, and some drain its agents.
  workers: 1,
  forbidOnly: Boolean(process.env.CI),
  reporter: "list",
  timeout: 180_000,
  expect: { timeout: 30_000 },
  use: {
    launchOptions,
    actionTimeout: 30_000,
    // Each test cluster has its own CA.
    ignoreHTTPSErrors: true,
    screenshot: "only-on-failure",
    viewport: { width: 1440, height: 900 },
  },
});
