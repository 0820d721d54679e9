// What must hold on every page.
const playwright = require("@playwright/test");
const axe = require("axe-core");
const { dev } = require("./mesh");

/** @typedef {import("@playwright/test").Page} Page */

const { expect } = playwright;

/**
 * Notes in `problems` when a page opens a dialog, throws, breaks the content security policy or asks another host.
 * @param {Page} page
 * @param {string[]} problems
 */
async function noteProblems(page, problems) {
  page.on("dialog", (dialog) => {
    problems.push(`dialog: ${dialog.message()}`);
    void dialog.dismiss();
  });
  page.on("pageerror", (error) => problems.push(`exception: ${error.message}`));
  page.on("console", (message) => {
    if (message.text().includes("Content Security Policy")) problems.push(message.text());
  });
  await page.route(
    (url) => url.protocol !== "blob:" && url.hostname !== "127.0.0.1",
    (route) => {
      problems.push(`request: ${route.request().url()}`);
      return route.abort();
    },
  );
}

/** Any test fails when its page has such a problem. */
const test = playwright.test.extend({
  baseURL: dev.observer.http_url,
  page: async ({ page }, use) => {
    /** @type {string[]} */
    const problems = [];
    await noteProblems(page, problems);
    await use(page);
    expect(problems).toEqual([]);
  },
});

/**
 * Saves the page as a desktop and a phone show it, in both themes, for a person to look at.
 * @param {Page} page
 * @param {string} folder
 */
async function saveScreenshots(page, folder) {
  const template = String(await page.locator("#content").getAttribute("data-page"));
  const name = `${template.replace(".html", "")}-${Date.now()}`;
  for (const width of [360, 1280]) {
    await page.setViewportSize({ width, height: 720 });
    for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
      await page.emulateMedia({ colorScheme });
      await page.screenshot({ path: `${folder}/${name}-${width}-${colorScheme}.png`, fullPage: true, caret: "initial" });
    }
  }
}

/**
 * axe-core finds nothing at all in either theme, and at 360 px the page does not scroll sideways.
 * @param {Page} page
 */
async function expectAccessible(page) {
  if (process.env.OBSERVER_SCREENSHOTS) await saveScreenshots(page, process.env.OBSERVER_SCREENSHOTS);
  await page.evaluate(axe.source);
  for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
    await page.emulateMedia({ colorScheme });
    /** @type {import("axe-core").AxeResults} */
    const { violations } = await page.evaluate("axe.run({ resultTypes: ['violations'], preload: false })");
    const found = violations.flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
    expect(found, `${page.url()}, ${colorScheme}`).toEqual([]);
  }
  await page.setViewportSize({ width: 360, height: 720 });
  expect(await page.evaluate(() => document.documentElement.scrollWidth), page.url()).toBe(360);
  await page.setViewportSize({ width: 1280, height: 720 });
}

/** @param {Page} page @param {string} name */
const heading = (page, name) => page.getByRole("heading", { name });

/** @param {Page} page */
const freshness = (page) => page.locator("#freshness .badge:visible");

module.exports = { expect, expectAccessible, freshness, heading, noteProblems, test };
