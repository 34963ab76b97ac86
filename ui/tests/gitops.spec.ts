import { checkAccessibility, expect } from "./support/fixtures";
import { act, button, test } from "./support/project";

test("history compares revisions, and a branch's plan shows its placements", async ({
  page,
  project,
}) => {
  const first = await project.deploy({ "app.yaml": project.service("v1") }, "Add the app");
  const subject = "Release <img src=x onerror=alert(1)>";
  const second = await project.deploy({ "app.yaml": project.service("v2") }, subject);
  await project.repository.git("switch", "-c", "team/scale");
  await project.repository.commit({ "app.yaml": project.service("v3", { instances: 2 }) }, "Scale");
  await project.repository.git("switch", "main");

  await page.goto(`/ui/history?source=${project.source}`);
  await expect(page.getByRole("row", { name: subject })).toContainText("Current");
  await checkAccessibility(page);
  await page.getByRole("link", { name: second.slice(0, 7) }).click();
  await expect(page.locator(".diff-line.tone-bad")).toHaveText(/VERSION: v1/);
  await expect(page.locator(".diff-line.tone-ok")).toHaveText(/VERSION: v2/);
  await page.getByLabel("From", { exact: true }).fill(first.slice(0, 7));
  await page.getByLabel("To", { exact: true }).fill("team/scale");
  await button(page, "Compare").click();
  await expect(page.locator(".diff-line.tone-ok")).toHaveText([/instances: 2/, /VERSION: v3/]);
  await checkAccessibility(page);

  await page.getByRole("link", { name: "Plan this revision" }).click();
  await expect(page.getByRole("row", { name: /Start .*app\.1 node-\d/ })).toBeVisible();
  await expect(page.getByRole("row", { name: /Stop.*app\.0 node-\d/ })).toBeVisible();
  await expect(page.getByRole("region", { name: "Placements" })).toContainText("app.1");
  await checkAccessibility(page);
  await page.getByLabel("Revision", { exact: true }).fill("typo");
  await button(page, "Plan").click();
  await expect(page.getByRole("alert")).toContainText('no branch or commit "typo"');
});

test("a fleet's instances are one table, which says why a release has stopped @slow", async ({
  page,
  project,
}) => {
  const overlay = { apiVersion: "kelson/v1", kind: "Overlay", metadata: { name: "app" } };
  const release = (service: string) => ({ "base/app.yaml": service });
  await project.push(
    {
      "kelson/shops.yaml": project.manifest("Environment", "shops", {
        overlay: "app",
        each: { files: "shops/*.yaml" },
        steps: [{ labels: { ring: "canary" } }],
      }),
      "kelson/overlay.yaml": JSON.stringify({ ...overlay, spec: { bases: ["../base"] } }),
      "shops/acme.yaml": "vars: {}",
      "shops/bolt.yaml": "labels: {ring: canary}",
      ...release(project.service("v1")),
    },
    "Add the fleet",
  );
  await page.goto("/ui/environments");
  const rows = page
    .getByRole("table", { name: `Instances of ${project.name}/shops` })
    .locator("tbody tr");
  await expect(rows).toHaveText([/shops-acme.*Healthy/, /shops-bolt.*Healthy/]);
  await expect(page.getByRole("region", { name: `${project.name}/shops-acme` })).toHaveCount(0);

  const update = { progressDeadline: "3s", minHealthyTime: "1s" };
  const broken = project.service("v2", { run: { command: "false" }, update });
  await project.push(release(broken), "Break the app");
  await expect(rows).toHaveText([/shops-bolt/, /shops-acme.*has stopped/], { timeout: 60_000 });
  await checkAccessibility(page);
});

test("a revision is promoted and approved, and a superseded approval is rejected @slow", async ({
  page,
  project,
}) => {
  const stage = (name: string, spec: object) => ({
    [`kelson/${name}.yaml`]: project.manifest("Environment", name, { overlay: name, ...spec }),
    [`kelson/${name}-overlay.yaml`]: JSON.stringify({
      apiVersion: "kelson/v1",
      kind: "Overlay",
      metadata: { name },
      spec: { bases: ["../base"], namespace: `${project.name}/${name}` },
    }),
  });
  const [staging, prod] = [
    `Environment/${project.name}/staging`,
    `Environment/${project.name}/prod`,
  ];
  await project.push(
    {
      ...stage("staging", {}),
      ...stage("prod", { after: "staging", soak: "1h", approve: "manual" }),
      "base/app.yaml": project.service("v1"),
    },
    "Add the pipeline",
  );
  await page.goto("/ui/environments");
  const card = page.getByRole("region", { name: `${project.name}/prod`, exact: true });
  await expect(card.getByRole("progressbar", { name: "Soak" })).toBeVisible();
  await checkAccessibility(page);
  await page.getByRole("link", { name: "Overview" }).click();
  await expect(page.getByRole("region", { name: "Needs attention" })).not.toContainText(prod);
  await page.goBack();
  await button(card, "Promote").click();
  await expect(page.getByRole("dialog")).toContainText("1 to create");
  await expect(page.getByRole("dialog")).not.toContainText("only when it is promoted");
  await page.keyboard.press("Escape");
  await act(card, "Promote", `Service ${project.name}/prod/app`);

  await button(card, "Approve").click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText('"v1"');
  await checkAccessibility(page);
  const second = await project.push({ "base/app.yaml": project.service("v2") }, "Release v2");
  await project.healthy(second, staging);
  await project.kelson("promote", prod);
  await expect(card).toContainText("Held: approval");
  await expect(card.getByText("Waiting").locator("+ dd")).toContainText("Release v2");
  await button(dialog, "Approve").click();
  await expect(dialog.getByRole("alert")).toContainText("K0307");
  await button(dialog, "Cancel").click();
  await act(card, "Approve", '"v2"');
  await project.healthy(second, prod);
});

test("a source is rolled back, unpinned, suspended and confirmed @slow", async ({
  page,
  project,
}) => {
  const app = (version: string) => ({
    "app.yaml": project.service(version, {}, { prune: "confirm" }),
  });
  const job = project.manifest("Job", "setup", { run: { command: "true" } });
  const first = await project.deploy({ ...app("v1"), "job.yaml": job }, "Add the app");
  await page.goto("/ui/sources");
  await expect(page.getByRole("row", { name: project.source })).toContainText("Healthy");
  await checkAccessibility(page);
  await page.getByRole("link", { name: project.source }).click();
  await button(page, "Roll back").click();
  await expect(page.getByRole("dialog")).toContainText("No rollback target");
  await page.keyboard.press("Escape");
  await expect(button(page, "Roll back")).toBeFocused();

  const second = await project.repository.commit(app("v2"), "Release v2");
  await act(page, "Fetch", "fetches the repository");
  await project.healthy(second);
  await act(page, "Roll back", '"v2""v1"', { Reason: "v2 leaks memory" });
  await project.healthy(first);
  await expect(page.getByRole("row", { name: "Pinned to" })).toContainText("v2 leaks memory");
  await checkAccessibility(page);
  await page.getByRole("tab", { name: "Activity" }).click();
  await expect(page.getByRole("row", { name: "Overridden" })).toContainText(/admin .*ui/);
  await expect(page.getByText("Waiting for unpin").locator("+ dd")).toContainText("Release v2");
  const dialog = page.getByRole("dialog");
  await button(page, "Unpin").click();
  await expect(dialog).toContainText("brings back a rolled-back release");
  await project.kelson("pin", first, "--source", project.source, "--reason", "another incident");
  await button(dialog, "Unpin").click();
  await expect(dialog.getByRole("alert").last()).toContainText("another incident");
  await button(dialog, "Cancel").click();
  await expect(page.getByRole("table", { name: "Active overrides" })).toContainText(
    "another incident",
  );
  await button(page, "Unpin").click();
  await expect(dialog).toContainText('"v1""v2"');
  await button(dialog, "Unpin").click();
  await dialog.getByLabel("Unpin anyway").check();
  await button(dialog, "Unpin").click();
  await project.healthy(second);

  await act(page, "Suspend sync", "Tasks keep running", { Reason: "freeze" });
  const third = await project.push({ "app.yaml": null }, "Remove the app");
  await act(page, "Resume sync", "Remove the app");
  await act(page, "Confirm", "It is deleted");
  await project.kelson("wait", "app", "--for", "gone");
  await project.healthy(third);

  await project.push({ "app.yaml": project.service("v3", { instances: "two" }) }, "Break it");
  await expect(page.getByRole("alert")).toContainText(/app\.yaml:\d+:\d+/);
  await page.getByRole("tab", { name: "Commits" }).click();
  await page.route("**/v1/git/plan?*", (route) => route.abort());
  await button(page.getByRole("row", { name: "Add the app" }), "Pin").click();
  await dialog.getByLabel("Reason").fill("restore");
  await expect(button(dialog, "Pin")).toBeDisabled();
  await dialog.getByLabel("Continue without the plan").check();
  await button(dialog, "Pin").click();
  await project.healthy(first);
});

test("the dialog of one hold does not show the deletions of another @slow", async ({
  page,
  project,
}) => {
  const guarded = project.service("v1", { instances: 0 }, { prune: "confirm" });
  const job = (name: string) => project.manifest("Job", name, { run: { command: "true" } });
  const jobs = Object.fromEntries(["a", "b", "c"].map((it) => [`${it}.yaml`, job(it)]));
  await project.deploy({ "app.yaml": guarded, ...jobs }, "Add the app");
  await project.repository.git("rm", "--quiet", "app.yaml", "a.yaml");
  await project.repository.git("commit", "--quiet", "--amend", "--message", "Add two jobs");
  await project.kelson("source", "fetch", project.source);
  await page.goto(`/ui/sources/${project.source}`);
  await expect(button(page, "Confirm")).toHaveCount(2);
  await button(page, "Confirm").first().click();
  const dialog = page.getByRole("dialog");
  await expect(dialog).toContainText("another hold keeps 1 of those to delete");
  await expect(dialog.getByText("It is deleted")).toHaveCount(1);
});

test("drift shows both values and the author, and can be reverted @slow", async ({
  page,
  project,
}) => {
  await project.deploy(
    { "app.yaml": project.service("v1", { instances: 0 }, { drift: "report" }) },
    "Add the app",
  );
  await page.goto(`/ui/drift?q=${project.name}`);
  await project.kelson("set", "app", "spec.run.env.VERSION=hotfix");
  await expect(page.getByRole("row", { name: /VERSION "v1" "hotfix" admin/ })).toBeVisible();
  await checkAccessibility(page);
  await act(page, "Revert", "hotfix");
  await expect(page.getByText("Healed", { exact: true })).toBeVisible();
  expect(await project.kelson("drift", "--exit-code")).toContain("healed");
});

test("every member serves git to a cluster-wide reader, and none to a tenant", async ({
  cluster,
  request,
}) => {
  const source = "source=Source/platform";
  const paths = [
    `git/branches?${source}`,
    `git/commits?${source}`,
    `git/diff?${source}&to=HEAD`,
    `git/plan?${source}&revision=HEAD`,
    `history/rollback?${source}`,
  ];
  const [reader, tenant] = [await cluster.token("reader"), await cluster.token("tenant")];
  for (const member of ["control-1", "control-2"]) {
    const get = (path: string, token: string) =>
      request.get(`${cluster.memberUrl(member)}/v1/${path}`, {
        headers: { Authorization: `Bearer ${token}` },
      });
    for (const path of paths) {
      await expect(await get(path, reader)).toBeOK();
      expect((await get(`${path}&namespace=shop`, tenant)).status()).toBe(403);
    }
    const visible = await (await get("sources?namespace=shop", tenant)).text();
    expect(visible).toContain("Source/platform");
    expect(visible).not.toContain("file://");
  }
});
