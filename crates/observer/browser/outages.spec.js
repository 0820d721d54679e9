// What a page says when it is not live, and what a viewer gets.
const net = require("node:net");
const { expect, expectAccessible, freshness, heading, test } = require("./checks");
const { dev, project } = require("./mesh");
const { freeAddress, listen, observe } = require("./servers");

const TOKEN = "a-token-of-a-viewer";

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

  // Updates still arrive, but the proxy wants a new login for the page itself.
  const list = "**/flows?*";
  await page.route(list, (route) => route.fulfill({ status: 401, contentType: "text/html", body: '<p id="content">Log in</p>' }));
  await expect(freshness(page)).toHaveText("Reconnecting");
  await expect(page.locator("#offer")).toBeVisible();
  await page.unroute(list);
  await expect(freshness(page)).toHaveText("Live");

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
    const address = await freeAddress();
    const observer = observe(address, nats.url, ["--viewer-tokens", TOKEN]);
    try {
      await expect(() => page.goto(`http://${address}/dead`)).toPass({ timeout: 60_000 });
      await expect(page.getByRole("link", { name: `${project.reader}/` })).toBeVisible();
      await expect(page.getByRole("link", { name: /(Redrive|Discard)\b/ })).toHaveCount(0);
      expect((await page.goto(`http://${address}/operations/redrive?service=${project.reader}&ids=1`))?.status()).toBe(403);

      await page.goto(`http://${address}/flows?state=completed`);
      await expect(freshness(page)).toHaveText("Live");
      nats.cut();
      await expect(freshness(page)).toHaveText("NATS down");
      await page.locator("tbody a").first().click();
      await expect(page.getByText("NATS cannot be reached")).toBeVisible();
      await expect(page.locator("#events")).toContainText("[masked]");
      await page.getByRole("link", { name: "Download capture" }).click();
      await expect(page.locator("#capture")).toHaveText("There is no capture: NATS is down");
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
