// What a page says when it is not live, and what a viewer gets.
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const net = require("node:net");
const { expect, expectAccessible, freshness, heading, test } = require("./checks");
const { dev, project, variable } = require("./mesh");

const TOKEN = "a-token-of-a-viewer";

/** @param {net.Server} server */
async function listen(server) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return /** @type {net.AddressInfo} */ (server.address()).port;
}

/** A way to NATS that can be cut. */
async function linkToNats() {
  /** @type {net.Socket[]} */
  const sockets = [];
  const server = net.createServer((near) => {
    const far = net.connect(Number(new URL(dev.nats.url).port), "127.0.0.1");
    sockets.push(...[near, far].map((socket) => socket.on("error", () => socket.destroy())));
    near.pipe(far).pipe(near);
  });
  const cut = () => {
    server.close();
    sockets.forEach((socket) => socket.destroy());
  };
  return { url: `nats://127.0.0.1:${await listen(server)}`, cut };
}

test("live updates come back after a proxy's 502, and a backlog is named", { tag: "@shop" }, async ({ page }) => {
  const live = "**/api/v1/live*";
  await page.route(live, (route) => route.fulfill({ status: 502, body: "Bad Gateway" }));
  await page.goto("/flows");
  await expect(freshness(page)).toHaveText("Reconnecting");
  await project.start();
  await page.unroute(live);
  await expect(freshness(page)).toHaveText("Live");
  await expect(page.locator("#offer")).toHaveText("Show 1 new flow");

  // A real backlog of this mesh would be gone before a page has loaded.
  await page.route(live, () => {});
  await page.reload();
  await page.evaluate(`showStatus({ state: "catching_up", behind: 12400, error: null })`);
  await expect(freshness(page)).toHaveText("Catching up");
  await expect(page.getByText("12,400 events behind the stream")).toBeVisible();
});

test("the chosen theme outlasts the page", { tag: "@shop" }, async ({ page }) => {
  await page.goto("/");
  await page.getByRole("button", { name: "Switch between light and dark" }).click();
  await page.goto("/services");
  await expect(page.locator("html")).toHaveCSS("color-scheme", "dark");
});

test.describe("a second observer, with a login", { tag: "@shop" }, () => {
  test.use({ httpCredentials: { username: "", password: TOKEN } });

  test("a viewer cannot act, and still sees flows when NATS is down", async ({ page }) => {
    const nats = await linkToNats();
    const placeholder = net.createServer();
    const address = `127.0.0.1:${await listen(placeholder)}`;
    await once(placeholder.close(), "close");
    const settings = ["--listen", address, "--database-url", dev.observer.database_url, "--viewer-tokens", TOKEN];
    const mesh = ["--nats-url", nats.url, "--nats-creds", dev.observer.nats_creds];
    const observer = spawn(variable("MESHCTL"), ["observer", ...settings, ...mesh], { env: {}, stdio: ["ignore", "ignore", "inherit"] });
    try {
      await expect(() => page.goto(`http://${address}/dead`)).toPass({ timeout: 20_000 });
      await expect(page.getByRole("link", { name: `${project.reader}/` })).toBeVisible();
      await expect(page.getByRole("link", { name: /Redrive|Discard/ })).toHaveCount(0);
      expect((await page.goto(`http://${address}/operations/redrive?service=${project.reader}&ids=1`))?.status()).toBe(403);

      await page.goto(`http://${address}/flows?state=completed`);
      await expect(freshness(page)).toHaveText("Live");
      nats.cut();
      await expect(freshness(page)).toHaveText("NATS down");
      await page.locator("tbody a").first().click();
      await expect(page.getByText("NATS cannot be reached")).toBeVisible();
      await expect(page.locator("#events")).toContainText("[masked]");
      await expectAccessible(page);
      for (const [path, title] of [["", "Overview"], ["graph", "Graph"], ["services", "Services"], ["dead", "Unavailable"]]) {
        await page.goto(`http://${address}/${path}`);
        await expect(heading(page, title).first()).toBeVisible();
      }
    } finally {
      observer.kill();
      nats.cut();
    }
  });
});
