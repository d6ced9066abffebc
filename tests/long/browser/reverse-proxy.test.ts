/**
 * Tests the web UI, the WebSocket and the etcd API behind nginx, both with docs/deploy/nginx.conf,
 * with and without TLS, and with nginx's default settings. Also tests that the web UI's key stays out
 * of Caddy's log.
 */
import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { blocksIn } from "../../../scripts/shared/manual.ts";
import { open } from "../../../src/embedded.ts";
import { connect } from "../../../src/index.ts";
import { storeLimits } from "../../../src/operations/limits.ts";
import { ensureSecretFile } from "../../../src/platform/secret-file.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacks, lacksProgram } from "../../support/harness/skip.ts";
import { step } from "../../support/harness/step.ts";
import { button, headline, lacksChromium, TestBrowser } from "./browser.ts";

const basePort = await freePorts();
const nginx = Bun.which("nginx", { PATH: `${process.env["PATH"]}:/usr/sbin` });
const ports = {
  node: basePort,
  http: basePort + 1,
  etcd: basePort + 2,
  proxy: basePort + 3,
} as const;
const site = `127.0.0.1:${ports.proxy}`;
const upstream = `127.0.0.1:${ports.http}`;
const credentials = { username: "ops", password: "sesame" };

const documented = readFileSync(
  join(import.meta.dir, "../../../docs/deploy/nginx.conf"),
  "utf8",
).replaceAll("127.0.0.1:7100", upstream);

/** Returns the documented configuration without TLS, and with further locations. */
function configuration(folder: string): string {
  const upgrade =
    "proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;";
  const others = `
    location /default/ { proxy_pass http://${upstream}/; }
    location /filter/ { proxy_pass http://${upstream}/; proxy_set_header Rusty-Boat-Authorization ""; }
    location /replace/ { proxy_pass http://${upstream}/; proxy_set_header Authorization "Bearer other"; }
    location /cache/ { proxy_pass http://${upstream}/; proxy_cache all; proxy_cache_valid 200 1h; }
    location /kept { proxy_pass http://${upstream}; ${upgrade} }
    location = /socket { proxy_pass http://${upstream}/client; ${upgrade} }
    location /v3/ { proxy_pass http://127.0.0.1:${ports.etcd}; proxy_set_header Host $host; }`;
  const server = documented
    .replace("listen 443 ssl;", () => `listen ${site}; ${others}`)
    .replaceAll(/ssl_.*/g, "");
  return mainConfiguration(folder, server);
}

function mainConfiguration(folder: string, server: string): string {
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(
    (name) => `${name}_temp_path ${folder}/${name};`,
  );
  return `daemon off; master_process off; pid ${folder}/pid; events {}
    http { access_log off; proxy_cache_path ${folder}/cache keys_zone=all:1m;
      ${temporary.join(" ")} ${server} }`;
}

/** Repeats a call without a key until the node has refused it, because a timeout proves nothing. */
const expectKeyRefusal = (call: () => Promise<string>) =>
  eventually("a refusal", async () => {
    const outcome = await call();
    expect(["read", "written"]).not.toContain(outcome);
    return outcome.includes("the embedded node has another secret") || null;
  });

const lacksNginx = lacks("`nginx` on the PATH", nginx !== null);

describe.skipIf(lacksNginx)("behind nginx", () => {
  const processes: Bun.Subprocess[] = [];
  let folder: string;
  let secret: string;
  const ask = (path: string, host: string, init: RequestInit = {}) =>
    fetch(`http://${site}${path}`, { ...init, headers: { host, ...init.headers } });

  beforeAll(async () => {
    await buildExecutable();
    folder = temporaryFolder();
    ensureSecretFile(join(folder, "secret"));
    secret = readFileSync(join(folder, "secret"), "utf8").trim();
    writeFileSync(join(folder, "nginx.conf"), configuration(folder));
    const node = [
      ...[executable, "node", "--id=1", `--listen=127.0.0.1:${ports.node}`, `--data=${folder}`],
      ...[
        `--http=${upstream}`,
        `--http-origin=https://boat.example:8443,http://${site}`,
        "--http-path=/kept",
      ],
      ...[`--etcd=127.0.0.1:${ports.etcd}`, "--etcd-insecure", "--etcd-host=etcd.example"],
    ];
    for (const words of [
      node,
      [nginx!, "-e", join(folder, "errors"), "-c", join(folder, "nginx.conf")],
    ])
      processes.push(Bun.spawn(words, { stderr: "ignore" }));
    await eventually("ready", async () =>
      (await ask("/boat/readyz", "boat.example").catch(() => null))?.ok ? true : null,
    );
  });

  afterAll(async () => {
    for (const child of processes) child.kill();
    await Promise.all(processes.map(({ exited }) => exited));
    rmSync(folder, { recursive: true });
  });

  test("each server accepts only the host names on its own allowlist", async () => {
    const range = { method: "POST", body: '{"key":"YQ=="}' };
    const statuses = async (host: string) => [
      (await ask("/boat/livez", host)).status,
      (await ask("/v3/kv/range", host, range)).status,
    ];
    expect(await statuses("boat.example")).toEqual([200, 403]);
    expect(await statuses("etcd.example")).toEqual([421, 200]);
    expect(await statuses("other.example")).toEqual([421, 403]);
    expect((await ask("/boat/metrics", "boat.example")).status).toBe(401);
    expect((await ask("/boat/.%5Cmetrics", "boat.example")).status).toBe(404);
  });

  test("a page from an allowed origin can write, whichever Host header the proxy forwards", async () => {
    for (const path of ["/boat/request", "/default/request"]) {
      const from = async (origin: string) => {
        const headers = { origin, authorization: `Bearer ${secret}` };
        return (await ask(path, "boat.example:8443", { method: "POST", headers })).status;
      };
      // Status 400 means that the request passed the origin check and failed only because it has no
      // body.
      expect([
        await from("https://boat.example:8443"),
        await from("https://other.example"),
      ]).toEqual([400, 403]);
    }
  });

  test("HEAD returns the same status and content type as GET", async () => {
    for (const path of ["", "livez", "readyz", "metrics", "status", "session", "feed", "none"]) {
      const [head, get] = await Promise.all(
        ["HEAD", "GET"].map(async (method) => {
          const init = { method, headers: { authorization: `Bearer ${secret}` } };
          const { status, headers, body } = await ask(`/default/${path}`, site, init);
          await body?.cancel();
          return [path, status, headers.get("content-type")];
        }),
      );
      expect(head).toEqual(get!);
    }
  });

  test("a caching proxy stores no response that needed a key", async () => {
    for (const name of ["authorization", "rusty-boat-authorization"]) {
      const headers = { [name]: `Bearer ${secret}` };
      expect((await ask("/cache/session", site, { headers })).status).toBe(200);
      expect((await ask("/cache/session", site)).status).toBe(401);
    }
  });

  test("the proxy forwards the first line of a watch immediately", async () => {
    const body = '{"create_request":{"key":"YQ=="}}';
    const reader = (await ask("/v3/watch", site, { method: "POST", body })).body!.getReader();
    expect(Buffer.from((await reader.read()).value!).toString()).toContain('"created":true');
    await reader.cancel();
  });

  test.each(["/boat", "/boat/", "/boat/client", "/kept", "/socket"])(
    "the library connects to %s",
    async (path) => {
      await using boat = await connect({ nodes: `ws://${site}${path}`, secret });
      await boat.put("path", path);
      expect((await boat.get("path"))?.text()).toBe(path);
    },
  );

  test.skipIf(lacksChromium())("the web UI shows the cluster and writes a key", async () => {
    const browser = await TestBrowser.launch();
    // The last three paths do not forward WebSocket connections, which the browser reports.
    for (const path of ["/boat/", "/kept", "/default/", "/filter/", "/replace/"]) {
      if (!["/filter/", "/replace/"].includes(path)) expect(browser.problems).toEqual([]);
      const allowed = new RegExp(`^(data:|http://${site}${path})`);
      const page = await browser.open(`http://${site}${path}#key=${secret}`, { allowed });
      // When it is not served by `cluster up`, the web UI opens in the Keys view.
      await button(page, "New key").waitFor();
      await page.getByRole("link", { name: "Cluster", exact: true }).click();
      await headline(page, /^Node 1 is the leader/);
      expect(await button(page, /^(Kill|Stop|Pause|Isolate) /).count()).toBe(0);
      await page.getByRole("link", { name: "Keys" }).click();
      await button(page, "New key").click();
      await page.getByLabel("Name", { exact: true }).fill(`written${path}key`);
      await button(page, "Save").click();
      await page.getByText(/^Saved at revision/).waitFor();
      await page.close();
    }
    await browser.close();
  });
});

describe.skipIf(lacksNginx)("a store without a secret behind nginx", () => {
  const proxied = `ws://${site}/boat`;
  const httpFlags = [`--http=${upstream}`, `--http-origin=https://boat.example,http://${site}`];
  let folder: string;
  let secretFile: string;
  let proxy: Bun.Subprocess;

  beforeAll(async () => {
    await buildExecutable();
    folder = temporaryFolder();
    secretFile = join(folder, "secret");
    ensureSecretFile(secretFile);
    writeFileSync(join(folder, "nginx.conf"), configuration(folder));
    proxy = Bun.spawn([nginx!, "-e", join(folder, "errors"), "-c", join(folder, "nginx.conf")]);
  });

  afterAll(async () => {
    proxy.kill();
    await proxy.exited;
    rmSync(folder, { recursive: true });
  });

  /** Runs a server for the data folder `name`. `stop` returns what the server has printed. */
  async function serve(name: string, ...words: string[]) {
    const log = Bun.file(join(folder, `${crypto.randomUUID()}.log`));
    const command = [executable, ...words, `--data=${join(folder, name)}`, ...httpFlags];
    const env = { ...process.env, RUSTY_BOAT_INSECURE: "true" };
    const server = Bun.spawn(command, { stderr: log, env });
    await eventually("the web UI", async () =>
      (await fetch(`http://${site}/boat/`).catch(() => null))?.ok ? true : null,
    );
    const stop = async () => {
      server.kill();
      await server.exited;
      return log.text();
    };
    return { log, stop, [Symbol.asyncDispose]: stop };
  }

  const openStore = (name: string, options = {}) =>
    open({ data: join(folder, name), timeoutMs: 60_000, log: () => {}, ...options });

  async function write(nodes: string, options = {}): Promise<string> {
    try {
      await using boat = await connect({ nodes, timeoutMs: 30_000, ...options });
      await boat.put("visitor", "was here");
      return "written";
    } catch (error) {
      return error.message;
    }
  }

  test("refuses a client without a key, even if the gateway alone has a secret", async () => {
    await using boat = await openStore("plain");
    for (const flags of [[], [`--secret-file=${secretFile}`]]) {
      await boat.delete("visitor");
      await using gateway = await serve("plain", "cluster", "gateway", ...flags);
      for (const url of [proxied, `ws://${upstream}`])
        expect(await write(url)).toMatch(/serves no clients.*--insecure/);
      expect(await boat.get("visitor")).toBeNull();
      expect(await gateway.stop()).not.toContain("warning");
    }
  });

  test("is served by `cluster gateway --insecure` and by `node --insecure`", async () => {
    await using _ = await openStore("trusting");
    for (const [name, ...words] of [
      ["trusting", "cluster", "gateway"],
      ["standalone", "node", "--id=1", `--listen=127.0.0.1:${ports.node}`],
    ]) {
      await using server = await serve(name, ...words, "--insecure");
      expect(await write(proxied)).toBe("written");
      expect(await server.stop()).not.toContain("the store has no secret");
    }
  });

  test("gets named keys only once it has been given a secret", async () => {
    const createKey = (name: string) =>
      Bun.$`${executable} cluster key create ${name} --write v --wide-prefixes --data ${folder}/keys`
        .quiet()
        .nothrow();
    const unprotected = await openStore("keys");
    await expect(unprotected.createKey("library", { write: "v/" })).rejects.toThrow("no secret");
    expect(`${(await createKey("web")).stderr}`).toContain("would protect nothing");
    expect(await unprotected.namedKeys()).toEqual([]);
    await unprotected.dispose();

    await using _ = await openStore("keys", { secretFile });
    const { stdout, stderr } = await createKey("web");
    await using gateway = await serve("keys", "cluster", "gateway");
    expect(await write(proxied, { secret: `${stdout}`.trim() })).toBe("written");
    await expectKeyRefusal(() => write(proxied, { timeoutMs: 1000 }));
    expect(`${stderr}${await gateway.stop()}`).not.toContain("warning");
  });

  test.skipIf(lacksChromium())("can be changed in the web UI with the link's key", async () => {
    await using boat = await openStore("console");
    await using gateway = await serve("console", "cluster", "gateway");
    const [key] = await eventually("the link", async () =>
      /#key=\S+/.exec(await gateway.log.text()),
    );
    const browser = await TestBrowser.launch();
    const allowed = new RegExp(`^(data:|http://${site}/boat/)`);
    const page = await browser.open(`http://${site}/boat/${key}`, { allowed });
    await page.getByText(/^rusty-boat client put config.color blue --data /).waitFor();
    await button(page, "New key").click();
    await page.getByLabel("Name", { exact: true }).fill("written");
    await button(page, "Save").click();
    await page.getByText(/^Saved at revision/).waitFor();
    await browser.close();
    expect(await boat.get("written")).not.toBeNull();
  });
});

test.skipIf(lacksNginx || lacksChromium() || lacksProgram("openssl"))(
  "the embedding guide's recipe serves the web UI behind a login, with a read-only key and a key for one queue",
  async () => {
    await buildExecutable();
    const cwd = temporaryFolder();
    const recipe = "operations/embedded-monitoring.md#The web UI in production";
    const adapt = (text: string) =>
      text.replaceAll("https://boat.example", `http://${site}`).replaceAll("/etc/nginx", cwd);
    const [createKeys, serve, createLogin, createQueueKey] = blocksIn(recipe).map(adapt);
    const env = {
      PATH: `${dirname(executable)}:${process.env["PATH"]}`,
      RUSTY_BOAT_HTTP: upstream,
      // The recipe must work even if this variable points elsewhere.
      RUSTY_BOAT_NODES: `127.0.0.1:${ports.node}`,
    };
    const shell = (code: string) =>
      Bun.spawn(["bash", "-ec", code], { cwd, env, stdin: Buffer.from("sesame\n") });
    const options = { data: join(cwd, "state"), timeoutMs: 60_000, log: () => {} };
    const unprotected = await open(options);
    await unprotected.put("color", "blue");
    await unprotected.dispose();

    const [createSecret] = blocksIn("operations/secret.md#Creating a secret");
    for (const code of [createSecret, createKeys, createLogin])
      expect(await shell(code).exited).toBe(0);
    const login = adapt(blocksIn(recipe, "nginx")[0]);
    const file = join(cwd, "nginx.conf");
    writeFileSync(file, configuration(cwd).replace("location /boat/ {", `$& ${login}`));
    await using _proxy = Bun.spawn([nginx!, "-e", join(cwd, "errors"), "-c", file]);
    const key = readFileSync(join(cwd, "reader.key"), "utf8").trim();
    const authorization = `Basic ${btoa("ops:sesame")}`;
    const statusOf = async (route: string, init = {}) =>
      (await fetch(`http://${site}/boat/${route}`, { headers: { authorization }, ...init })).status;
    const browser = await TestBrowser.launch();
    await using _browser = { [Symbol.asyncDispose]: () => browser.close() };

    for (const round of ["first start", "restart"]) {
      await using boat = await open({ ...options, secretFile: join(cwd, "secret") });
      await using _gateway = shell(`exec ${serve}`);
      await eventually(
        "ready",
        async () => (await statusOf("readyz").catch(() => 0)) === 200 || null,
      );
      const allowed = new RegExp(`^(data:|http://${site}/boat/)`);
      const page = await browser.open(`http://${site}/boat/#key=${key}`, { allowed, credentials });
      await page.getByText("blue").waitFor();
      await page.getByRole("link", { name: "Cluster", exact: true }).click();
      await headline(page, /^Node 1 is the leader/);
      // The proxy refuses the probe with which the web UI detects the login.
      const refusal = expect.stringContaining("401");
      expect(browser.problems.splice(0)).toEqual([refusal]);
      await page.close();

      const mistyped = await browser.open(`http://${site}/boat/#key=wrong`, {
        allowed,
        credentials,
      });
      await mistyped.getByText("does not accept this key").waitFor();
      await mistyped.close();
      // A second request with the key would have replaced the proxy's credentials.
      expect(browser.problems.splice(0)).toEqual([refusal, refusal]);
      expect(browser.loginPrompts).toBe(1);
      // Chromium forgets a login after any 401, including the gateway's refusal of a wrong key.
      browser.loginPrompts = 0;

      expect(await statusOf("", { headers: {} })).toBe(401);
      for (const route of ["session", "feed", "status", "metrics"])
        expect(await statusOf(route)).toBe(401);
      expect(await statusOf("request", { method: "POST" })).toBe(401);
      // This path has no login, so only the key protects the store.
      const nodes = `ws://${site}/socket`;
      await using visitor = await connect({ nodes, timeoutMs: 60_000 });
      await using reader = await connect({ nodes, timeoutMs: 60_000, secret: key });
      const brief = { timeoutMs: 500 };
      await expectKeyRefusal(() => visitor.get("color", brief).then(() => "read", String));
      await expectKeyRefusal(() =>
        visitor.put("color", "red", brief).then(() => "written", String),
      );
      expect(await reader.put("color", "red").catch(({ code }) => code)).toBe("not-permitted");
      expect((await boat.get("color"))?.text()).toBe("blue");

      if (round === "first start") {
        expect(await shell(createQueueKey).exited).toBe(0);
        continue;
      }
      const mail = boat.queue("mail");
      await mail.add("hello", { id: "welcome", failedWith: { message: "no route" } });
      for (const name of ["mail-private", "mail/private"]) await boat.queue(name).add(null);
      await boat.put("mail/private", "");
      const secret = readFileSync(join(cwd, "support.key"), "utf8").trim();
      const url = `http://${site}/boat/#key=${secret}`;
      const queuePage = await browser.open(url, { allowed, credentials });
      await queuePage.getByRole("link", { name: "Queues", exact: true }).click();
      const failedJobs = queuePage.getByRole("link", { name: "1 failed" });
      await failedJobs.waitFor();
      expect(await queuePage.getByText("private").count()).toBe(0);
      await failedJobs.click();
      await button(queuePage, "Pause").click();
      await button(queuePage, "Retry").click();
      await eventually("a retried job in a paused queue", async () => {
        const { isPaused } = await mail.summary();
        return (isPaused && (await mail.get("welcome"))?.state === "waiting") || null;
      });
      await button(queuePage, "Resume").waitFor();
      await using support = await connect({ nodes, timeoutMs: 60_000, secret });
      for (const prefix of ["color", "mail/", "queue/mail-private/", "queue/mail/private/"])
        expect(await support.list({ prefix }).catch(({ code }) => code)).toBe("not-permitted");
    }
  },
);

test.skipIf(lacksNginx || lacksChromium() || lacksProgram("openssl"))(
  "the web UI works at the manual's https address, with every kind of key",
  async () => {
    await buildExecutable();
    const cwd = temporaryFolder();
    const origin = "https://boat.example";
    await Bun.$`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=boat.example -keyout boat.key -out boat.pem`
      .cwd(cwd)
      .quiet();
    // Only the port and the files differ from the manual. The browser believes that it uses port 443.
    const server = documented
      .replace("listen 443 ssl;", `listen ${site} ssl; port_in_redirect off;`)
      .replaceAll("/etc/nginx", cwd);
    const file = join(cwd, "nginx.conf");
    writeFileSync(file, mainConfiguration(cwd, server));
    await using _proxy = Bun.spawn([nginx!, "-e", join(cwd, "errors"), "-c", file]);
    const browser = await TestBrowser.launch(
      { ignoreHTTPSErrors: true, permissions: ["clipboard-read", "clipboard-write"] },
      [`--host-resolver-rules=MAP boat.example ${site}`, "--no-proxy-server"],
    );
    await using _browser = { [Symbol.asyncDispose]: () => browser.close() };
    const secretFile = join(cwd, "secret");
    ensureSecretFile(secretFile);
    const secret = readFileSync(secretFile, "utf8").trim();
    const httpFlags = /--http .*/.exec(documented)![0].split(" ");
    const log = Bun.file(join(cwd, "server.log"));
    const serve = async (...words: string[]) => {
      const child = Bun.spawn([executable, ...words, ...httpFlags], { stderr: log });
      const init = { tls: { rejectUnauthorized: false }, headers: { host: "boat.example" } };
      await eventually("ready", async () =>
        (await fetch(`https://${site}/boat/readyz`, init).catch(() => null))?.ok ? true : null,
      );
      return child;
    };

    /** Signs in, follows the nodes, and saves a value. Returns whether HTTP requests were needed. */
    async function use(key: string, name: string) {
      const allowed = new RegExp(`^(data:|${origin}/boat)`);
      const page = await browser.open(`${origin}/boat#key=${key}&view=cluster`, { allowed });
      const routes: string[] = [];
      page.on("request", (request) => routes.push(request.url()));
      await headline(page, /^Node 1 is the leader/);
      expect(page.url()).toBe(`${origin}/boat/#view=cluster`);
      await button(page, "Copy link").click();
      await eventually(
        "the copied link",
        async () =>
          (await page.evaluate<string>("navigator.clipboard.readText()")).startsWith(
            `${origin}/boat/#`,
          ) || null,
      );
      await page.getByRole("link", { name: "Keys", exact: true }).click();
      await button(page, "New key").click();
      await page.getByLabel("Name", { exact: true }).fill(name);
      await button(page, "Save").click();
      await page.getByText(/^Saved at revision/).waitFor();
      return { page, usesHttp: routes.some((url) => url.includes("/request")) };
    }

    await step("a node", async () => {
      const nodes = `127.0.0.1:${ports.node}`;
      const words = ["node", "--id=1", `--listen=${nodes}`, `--data=${cwd}`];
      await using node = await serve(...words);
      await using boat = await connect({ nodes, secret, timeoutMs: 60_000 });
      const named = await use(await boat.createKey("shop", { write: "shop/" }), "shop/named");
      const operator = await use(secret, "operator");
      expect([named.usesHttp, operator.usesHttp, browser.problems]).toEqual([false, false, []]);

      node.kill();
      await operator.page.locator(".trouble").waitFor();
      await node.exited;
      await using _restarted = await serve(...words);
      for (const [name, { page }] of [
        ["shop/named", named],
        ["operator", operator],
      ] as const) {
        await boat.put(name, "after the restart");
        await page.bringToFront();
        await page.locator(".value-text", { hasText: "after the restart" }).waitFor();
        await page.locator(".trouble").waitFor({ state: "detached" });
        await page.close();
      }
      // The browser has reported the proxy's errors during the restart.
      for (const problem of browser.problems.splice(0))
        expect(problem).toMatch(/502|ERR_INCOMPLETE/);
    });

    await step("the link of `cluster gateway`", async () => {
      const data = join(cwd, "state");
      await using boat = await open({ data, timeoutMs: 60_000, log: () => {} });
      await using _gateway = await serve("cluster", "gateway", `--data=${data}`);
      const [, key] = await eventually("the link", async () => /#key=(\S+)/.exec(await log.text()));
      const { page, usesHttp } = await use(key, "large");
      // The largest value must fit into the proxy's limit on a request's body.
      await boat.put("large", "line\n".repeat(1e6).slice(0, storeLimits.valueBytesMax));
      await page.locator(".facts", { hasText: "2 writes" }).waitFor();
      await button(page, "TTL").click();
      await page.getByLabel("Time to live").fill("1h");
      await page.keyboard.press("Enter");
      await page.getByText("The key expires in 1h.").waitFor();
      expect([usesHttp, browser.problems]).toEqual([true, []]);
      await page.close();
    });
  },
);

test.skipIf(lacksChromium() || lacksProgram("caddy")).each([false, true])(
  "the web UI works behind Caddy, whose log does not get the key (with a login: %p)",
  async (hasLogin) => {
    await buildExecutable();
    const cwd = temporaryFolder();
    const [filter] = blocksIn("deploy/proxy.md#A proxy with a login", "caddyfile");
    const hash = await Bun.password.hash(credentials.password, { algorithm: "bcrypt", cost: 4 });
    writeFileSync(
      join(cwd, "Caddyfile"),
      `${(hasLogin ? filter : "{\n}").replace("{", "{\n admin off")}
      http://${site} {
        bind 127.0.0.1
        ${hasLogin ? `basicauth {\n ${credentials.username} ${hash}\n }` : ""}
        reverse_proxy ${upstream}
      }`,
    );
    const log = join(cwd, "caddy.log");
    const env = { PATH: process.env["PATH"], HOME: cwd };
    await using _proxy = Bun.spawn(["caddy", "run"], { cwd, env, stderr: Bun.file(log) });
    ensureSecretFile(join(cwd, "secret"));
    const key = readFileSync(join(cwd, "secret"), "utf8").trim();
    const flags = [`--listen=127.0.0.1:${ports.node}`, `--data=${cwd}`, `--http=${upstream}`];
    await using node = Bun.spawn([executable, "node", "--id=1", ...flags], { stderr: "ignore" });
    const headers = { authorization: `Basic ${btoa("ops:sesame")}` };
    await eventually("ready", async () =>
      (await fetch(`http://${site}/readyz`, { headers }).catch(() => null))?.ok ? true : null,
    );
    const browser = await TestBrowser.launch();
    await using _browser = { [Symbol.asyncDispose]: () => browser.close() };
    const page = await browser.open(`http://${site}/#key=${key}`, { credentials });
    await page.getByRole("link", { name: "Cluster", exact: true }).click();
    await headline(page, /^Node 1 is the leader/);

    node.kill();
    await eventually("a failed request in the log", async () =>
      /"uri":"\/feed".*"status":502/.exec(readFileSync(log, "utf8")),
    );
    expect(readFileSync(log, "utf8")).not.toContain(key);
    expect(browser.loginPrompts).toBe(hasLogin ? 1 : 0);
  },
);
