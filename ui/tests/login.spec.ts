import { writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Locator, Page } from "@playwright/test";
import { checkAccessibility, expect, logIn, test } from "./support/fixtures";
import { CLIENT_ID, IdentityProvider } from "./support/identityProvider";

const account = (page: Page): Locator => page.getByRole("button", { name: /^Account/ });
const sso = (page: Page): Locator => page.getByRole("button", { name: "single sign-on" });

test("a token logs in at a deep link, and logging out reaches every tab", async ({
  pageAs,
  cluster,
}) => {
  const page = await pageAs("anonymous");
  await page.goto("/ui/members");
  await logIn(page, "kjt_wrong");
  await expect(page.getByRole("alert")).toContainText("invalid, expired or revoked");
  await checkAccessibility(page);
  await logIn(page, ` ${await cluster.token("reader")} `);
  await expect(page.getByText("control-2")).toBeVisible();
  expect(await page.context().cookies()).toEqual([]);

  const other = await page.context().newPage();
  await other.goto("/");
  await account(other).click();
  await other.getByRole("button", { name: "Log out" }).click();
  await expect(page.getByLabel("Token")).toBeVisible();
});

test("revoking a token ends its open session @slow", async ({ pageAs, cluster }) => {
  const [page, token] = [await pageAs("anonymous"), await cluster.token("reader")];
  await page.goto("/ui/members");
  await logIn(page, token);
  await expect(page.getByText("control-2")).toBeVisible();
  await cluster.kelson("token", "revoke", `tok_${token.match(/\d+/)}`);
  await expect(page.getByRole("alert")).toContainText("invalid, expired or revoked");
  await expect(page.getByText("control-2")).toBeHidden();
});

test("OIDC logs in with PKCE, and checks state, nonce, audience and roles @slow", async ({
  pageAs,
  cluster,
}) => {
  const provider = await IdentityProvider.start();
  await cluster.kelson("access", "provider", "set", provider.issuer, "--audience", CLIENT_ID);
  await cluster.kelson("access", "grant", "oidc:sso@example.com", "reader");
  const page = await pageAs("anonymous");
  await page.goto("/ui/callback?code=1&state=unsolicited");
  await expect(page.getByRole("alert")).toContainText("not started in this tab");

  await page.goto("/ui/agents?q=node-2");
  for (const [claims, message] of [
    [{ nonce: "other" }, "another login"],
    [{ aud: "other" }, "invalid, expired or revoked"],
    [{ email: "no-role@example.com" }, "no-role@example.com"],
  ] as const) {
    provider.claims = claims;
    await sso(page).click();
    await expect(page.getByRole("alert")).toContainText(message);
  }
  provider.claims = {};
  await sso(page).click();
  await expect(account(page)).toHaveText("oidc:sso@example.com");
  await expect(page).toHaveURL("/ui/agents?q=node-2");
});

test("a member sends the OIDC client secret @slow", async ({ page, nodes }) => {
  const file = join(nodes.cluster.directory, "client-secret");
  writeFileSync(file, "s3cret/+\n");
  const cluster = await nodes.bootstrap(1, ["--oidc-client-secret-file", file]);
  const provider = await IdentityProvider.start();
  await cluster.kelson("access", "provider", "set", provider.issuer, "--audience", CLIENT_ID);
  await cluster.kelson("access", "grant", "oidc:sso@example.com", "reader");
  await page.goto(cluster.url);
  await sso(page).click();
  await expect(page.getByRole("alert")).toContainText("invalid_grant");
  provider.authorization = `Basic ${btoa(`${CLIENT_ID}:s3cret%2F%2B`)}`;
  await sso(page).click();
  await expect(account(page)).toHaveText("oidc:sso@example.com");
});

test("an expired OIDC session is renewed while the provider has the same user @slow", async ({
  page,
  nodes,
}) => {
  const cluster = await nodes.bootstrap(1, []);
  const provider = await IdentityProvider.start();
  await cluster.kelson("access", "provider", "set", provider.issuer, "--audience", CLIENT_ID);
  await cluster.kelson("access", "grant", "oidc:sso@example.com", "reader");
  const url = `${cluster.url}/ui/agents?q=node-2`;
  await page.goto(url);
  await sso(page).click();
  await expect(account(page)).toBeVisible();
  provider.claims = { exp: 1 };
  const expired = provider.idToken("nonce");
  provider.claims = {};
  // Each tab has its own limit on renewals.
  const expireIn = async (tab: Page): Promise<Page> => {
    await tab.goto(`${cluster.url}/ui/auth/methods`);
    await tab.evaluate((token) => localStorage.setItem("kelson.token", token), expired);
    await tab.goto(url, { waitUntil: "commit" });
    return tab;
  };

  await expect(account(await expireIn(page))).toHaveText("oidc:sso@example.com");
  await expect(page).toHaveURL(url);
  await expect((await expireIn(page)).getByRole("alert")).toContainText("expired or revoked");
  await page.goto("about:blank");

  provider.claims = { sub: "2" };
  for (const [hasSession, message] of [
    [true, "changed accounts"],
    [false, "Your session has ended"],
  ] as const) {
    provider.hasSession = hasSession;
    const tab = await expireIn(await page.context().newPage());
    await expect(tab.getByRole("alert")).toContainText(message);
    await tab.close();
  }
});
