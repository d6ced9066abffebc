/** `bun run build screenshots`: pictures of the simulator page. */

import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { chromium } from "playwright-core";
import { parseCommandLine } from "../shared/command-line.ts";
import { root } from "../shared/programs.ts";
import { buildSimulatorPage, simulatorPage } from "./pages.ts";

parseCommandLine({
  name: "build screenshots",
  description:
    "Takes the pictures of the page for README.md, in both themes. Needs Chromium on the PATH.",
});

/** The leader was cut off from the others, which have elected another one and replaced its last entry. */
const scenario = [
  ...["10 load 0", "1000 put color red", "2500 partition 0", "2510 put color green"],
  ...["2600 put color blue", "2800 put size 7", "5000 heal", "6200 put color yellow"],
]
  .map((action) => `do=${action.replaceAll(" ", "+")}`)
  .concat("at=6700")
  .join("&");

const docs = join(root, "docs");
await buildSimulatorPage();
const browser = await chromium.launch({ executablePath: Bun.which("chromium") ?? "chromium" });
for (const colorScheme of ["light", "dark"] as const) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, colorScheme });
  await page.goto(`${pathToFileURL(simulatorPage)}#${scenario}`);
  await page.emulateMedia({ reducedMotion: "reduce" });
  // The keys are read a moment later than the rest.
  await page.locator(".keys tbody").waitFor();
  const session = await page.context().newCDPSession(page);
  const { data } = await session.send("Page.captureScreenshot", { format: "webp", quality: 75 });
  await Bun.write(join(docs, `page-${colorScheme}.webp`), Buffer.from(data, "base64"));
}
await browser.close();
