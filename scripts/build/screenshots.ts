/** `bun run build screenshots`: takes screenshots of the web UI on a cluster with sample data. */

import { join } from "node:path";
import { chromium } from "playwright-core";
import { readClusterFile } from "../../src/devcluster/cluster-file.ts";
import { connect } from "../../src/index.ts";
import { withCluster } from "../shared/cluster.ts";
import { integer, parseCommandLine } from "../shared/command-line.ts";
import { buildExecutable, root } from "../shared/programs.ts";

const { flags } = parseCommandLine({
  name: "build screenshots",
  description:
    "Takes the pictures of the page for README.md, in both themes. Needs Chromium on the PATH.",
  flags: { "base-port": integer("first port of the cluster", { default: 17_700 }) },
});
const basePort = flags["base-port"];
const nodes = `127.0.0.1:${basePort}`;

/** Writes the sample data, including a key that two different applications have changed. */
async function writeExample(secretFile: string): Promise<void> {
  await using boat = await connect({ nodes, secretFile });
  await using deploy = await connect({
    nodes,
    secret: await boat.createKey("deploy", { write: "config/" }),
  });
  await using billing = await connect({
    nodes,
    secret: await boat.createKey("billing", { write: "config/billing", widePrefixes: true }),
  });
  const folders = { features: 24, regions: 6, routes: 318, tenants: 9500 };
  for (const [folder, length] of Object.entries(folders))
    await deploy.txn({
      do: Array.from({ length }, (_, at) => ({ put: `config/${folder}/${at}`, value: "on" })),
    });
  const values = {
    color: "blue",
    database: { host: "db.internal", port: 5432, pool: 20 },
    "log-level": "info",
    mail: { from: "shop@example.com", perMinute: 120 },
    maintenance: "off",
    release: "4.12.1",
    search: { shards: 4, replicas: 2 },
    timeouts: { connectMs: 500, requestMs: 5000 },
  };
  for (const [name, value] of Object.entries(values)) await deploy.put(`config/${name}`, value);
  const settings = { currency: "EUR", retries: 3, perMinute: 600, sandbox: false };
  await deploy.put("config/billing", settings);
  await billing.put("config/billing", { ...settings, perMinute: 6000 });
}

await buildExecutable();
await withCluster({ nodes: 3, basePort }, async ({ folder }) => {
  await writeExample(join(folder, "secret"));
  const browser = await chromium.launch({ executablePath: Bun.which("chromium") ?? "chromium" });
  const place = `key=${readClusterFile(folder)?.supervisor?.token}&view=keys&folder=config/&name=config/billing`;
  for (const colorScheme of ["light", "dark"] as const) {
    const page = await browser.newPage({ viewport: { width: 1280, height: 740 }, colorScheme });
    await page.goto(`http://127.0.0.1:${basePort - 1}/#${place}`);
    await page.getByRole("button", { name: "Undo this change" }).waitFor();
    await page.locator(".row[aria-current]").blur();
    await page.getByText("Healthy").waitFor();
    const session = await page.context().newCDPSession(page);
    const { data } = await session.send("Page.captureScreenshot", { format: "webp", quality: 80 });
    await Bun.write(
      join(root, "docs/images", `page-${colorScheme}.webp`),
      Buffer.from(data, "base64"),
    );
  }
  await browser.close();
});
