// A mesh in which nothing has happened yet.
const { expect, expectAccessible, freshness, heading, test } = require("./checks");
const { project } = require("./mesh");

test("empty pages say so, and the first flow appears without a reload", async ({ page }) => {
  for (const [address, text] of [["/dead", "No dead letters"], ["/", "No flows yet"], ["/flows", "No flows yet"]]) {
    await page.goto(address);
    await expect(heading(page, text)).toBeVisible();
  }
  await expect(freshness(page)).toHaveText("Live");
  await expectAccessible(page);
  const id = await project.start();
  await expect(page.getByRole("row", { name: id })).toContainText("Completed");
});
