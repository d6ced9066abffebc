/** Checks the example module from the Next.js guide, both in Next.js and with Vite's SSR. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { type Program, until } from "../../shared/processes.ts";
import type { Project, Row } from "./project.ts";

const port = 35_920;

async function request(path: string, method = "GET"): Promise<string> {
  const response = await fetch(`http://127.0.0.1:${port}${path}`, { method });
  const text = await response.text();
  assert.ok(response.ok, text.slice(0, 2000));
  return text;
}

export const nextPackages = ["next@16.5.3", "react@19.3.1", "react-dom@19.3.1"];

function writePages({ write, remove }: Project): void {
  // The guide's proxy needs a cluster, so next-cache.ts checks it.
  remove("proxy.js");
  write({
    "next.config.js": 'export default { output: "standalone" };',
    "app/layout.js": "export default ({ children }) => <html><body>{children}</body></html>;",
    // This page is rendered at build time, by a build worker.
    "app/static/page.js": `import { boat } from "../../lib/boat.js";
      export default async () => <p>{"builds: " + (await boat.increment("builds"))}</p>;`,
  });
}

/** Checks that no job runs with the old handler once a request has reloaded the edited module. */
async function checkEditedHandler({ edit }: Project, server: Program): Promise<void> {
  let jobs = 0;
  const runJob = async (): Promise<void> => {
    await request("/mail", "POST");
    await server.printed(new RegExp(`( to ann.*?){${++jobs}}`, "s"));
  };
  await runJob();
  edit("lib/jobs.js", { from: "mail to", to: "letter to" });
  await until(async () => {
    await runJob();
    return server.text.includes("letter to") || Bun.sleep(300).then(() => false);
  }, "the new handler");
  for (let job = 0; job < 5; job++) await runJob();
  assert.doesNotMatch(server.text, /letter to.*mail to/s);
}

export const webRows: readonly Row[] = [
  {
    ...{ name: "Vite's SSR, with a reload and a build", runtime: "node", packages: ["vite@8.4.6"] },
    async check({ write, run }) {
      write({
        "entry.js": `import "./lib/jobs.js";
          import { boat } from "./lib/boat.js";
          export async function render() {
            await boat.queue("mail").add({ to: "ann" });
            return boat.increment("visits");
          }`,
        "develop.js": `import { readFileSync, writeFileSync } from "node:fs";
          import { createServer } from "vite";
          const vite = await createServer({ server: { middlewareMode: true, ws: false } });
          const first = await vite.ssrLoadModule("/entry.js");
          console.log("visit", await first.render());
          let second = first;
          while (second === first) {
            writeFileSync("lib/boat.js", readFileSync("lib/boat.js") + "\\n");
            await new Promise((resolve) => setTimeout(resolve, 500));
            second = await vite.ssrLoadModule("/entry.js");
          }
          console.log("visit", await second.render());`,
        "vite.config.js":
          "export default { ssr: { noExternal: process.argv.includes('build') || [] } };",
        "serve.js": `import { render } from "./dist/entry.js"; console.log("visit", await render());`,
      });
      const server = await run("develop.js").printed(/visit 1.*visit 2/s);
      await run("node_modules/.bin/vite build --ssr entry.js").output();
      await run("serve.js").printed(/visit 3/);
      assert.doesNotMatch(server.text, /Error|Warning/);
    },
  },
  {
    ...{ name: "next dev, with a reload", runtime: "node", packages: nextPackages },
    async check(project) {
      writePages(project);
      const server = project.run(`node_modules/.bin/next dev -H 127.0.0.1 -p ${port}`);
      await server.printed(/Ready/);
      assert.match(await request("/"), /visits: 1/);
      project.edit("lib/boat.js", {
        from: "export const",
        to: 'console.log("reloaded");\nexport const',
      });
      let visits = 1;
      await until(async () => {
        assert.match(await request("/"), RegExp(`visits: ${++visits}<`));
        return server.text.includes("reloaded") || Bun.sleep(300).then(() => false);
      }, "the reload");
      assert.equal(await project.command("client get visits"), `${visits}`);
      await checkEditedHandler(project, server);
      assert.doesNotMatch(server.text, /Error|RustyBoatWarning|⚠/);
    },
  },
  {
    ...{ name: "next build, and its standalone server", runtime: "node", packages: nextPackages },
    async check(project) {
      writePages(project);
      project.write({
        "add.js": `import { boat } from "./lib/boat.js";
          await boat.queue("mail").add({ to: "bob" });
          await boat.dispose();`,
      });
      await project.run("add.js").output();
      const built = await project.run("node_modules/.bin/next build").output();
      assert.doesNotMatch(built, /[Ww]arning|mail to/);
      const start = (variables: object) =>
        project.run(".next/standalone/server.js", {
          PORT: port,
          HOSTNAME: "127.0.0.1",
          ...variables,
        });
      const misplaced = await start({}).printed(/cannot create a store in .* is inside .*\.next/);
      await misplaced.exit("SIGKILL");
      const server = await start({ STATE: join(project.folder, "state") }).printed(/Ready/);
      await server.printed(/mail to bob/);
      for (const visit of [1, 2]) assert.match(await request("/"), RegExp(`visits: ${visit}<`));
      await request("/mail", "POST");
      assert.match(await request("/static"), /builds: 1/);
      await server.printed(/mail to ann/);
      assert.equal(await project.command("client get builds"), "1");
      assert.doesNotMatch(server.text, /Error|Warning/);
    },
  },
];
