/**
 * Tests named keys on a real cluster, over UDP, the WebSocket and the HTTP routes, and with the
 * operator's commands.
 */
import { afterAll, beforeAll, expect, onTestFinished, test } from "bun:test";
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { neededRoles } from "../../../src/gateway/server.ts";
import { findTarget } from "../../../src/library/target.ts";
import { operationSchema } from "../../../src/operations/encoding.ts";
import { checkAllKinds } from "../../support/harness/access-cases.ts";
import { readIfFile } from "../../support/harness/live-files.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  RealCluster,
  runExecutable,
  steadyLeaderFlag,
} from "../../support/harness/real-cluster.ts";

const basePort = await freePorts();
const gateway = `127.0.0.1:${basePort - 1}`;
let cluster: RealCluster;

beforeAll(async () => {
  await buildExecutable();
  cluster = await RealCluster.up({ size: 3, basePort, flags: [steadyLeaderFlag] });
  await eventually("the server responds", () => fetch(`http://${gateway}/livez`).catch(() => null));
});
afterAll(() => cluster.destroy());

const run = (...words: string[]) => runExecutable([...words, "--data", cluster.folder]);

async function keyFile(name: string, ...words: string[]): Promise<string> {
  const path = join(cluster.folder, `${name}.key`);
  const { stdout, stderr } = await run("cluster", "key", ...words);
  expect(stderr).toBe("");
  writeFileSync(path, stdout, { mode: 0o600 });
  return path;
}

test.each([`127.0.0.1:${basePort}`, `ws://${gateway}`])(
  "through %s, a key for a/ cannot see or change anything under b/",
  async (nodes) => {
    await checkAllKinds((await findTarget({ nodes, secretFile: cluster.secretFile })).target);
  },
);

test("the HTTP routes reveal no more to a named key than to an anonymous request", async () => {
  await run("client", "put", "b/HIDDEN", "HIDDEN");
  onTestFinished(async () => {
    await run("client", "del", "b/HIDDEN");
    await run("cluster", "key", "revoke", "web");
  });
  const key = readFileSync(await keyFile("web", "create", "web", "--write", "a/"), "utf8").trim();
  for (const [route, needed] of neededRoles) {
    const [method, path] = route.split(" ");
    const headers = { authorization: `Bearer ${key}` };
    const response = await fetch(`http://${gateway}${path}`, { method, headers });
    const text = await response.text();
    expect(text, route).not.toContain("HIDDEN");
    expect(response.status === 401, route).toBe(!needed.startsWith("none"));
    if (response.status === 401) expect(text).toContain("only through the WebSocket");
  }
  const client = (await run("cluster", "client-secret")).stdout.trim();
  const body = operationSchema.encode({ kind: "access", change: { kind: "revoke-all-keys" } });
  const headers = { authorization: `Bearer ${client}` };
  expect((await fetch(`http://${gateway}/request`, { method: "POST", headers, body })).status).toBe(
    403,
  );
});

test("a named key can be created, used, reissued after a secret rotation, and revoked", async () => {
  const rights = ["--write", "billing/", "--write", "tax/", "--read", "config/", "--ttl", "90d"];
  const file = await keyFile("billing", "create", "billing", ...rights);
  const asKey = (...words: string[]) => run("client", ...words, "--secret-file", file);
  const listed = async () => /^billing .*/m.exec((await run("cluster", "key", "list")).stdout)?.[0];
  expect(await listed()).toMatch(/^billing +billing\/ tax\/ +config\/ +20\S+ +20\S+ +valid$/);
  await asKey("put", "billing/1", "paid");
  expect((await asKey("put", "config/1", "x")).stderr).toContain(
    'the key "billing" is not allowed to write "config/1"',
  );
  const setQuota = (size: string) => run("cluster", "key", "quota", "billing", size);
  expect((await setQuota("1KiB")).stdout).toBe(
    'the key "billing" uses 85 bytes of its quota of 1 KiB\n',
  );
  const putLarge = () => asKey("put", "billing/2", "x".repeat(1000));
  expect((await putLarge()).stderr).toContain("rusty-boat cluster key quota NAME SIZE");
  expect((await setQuota("none")).stdout).toBe('the key "billing" has no quota\n');
  expect((await putLarge()).exit).toBe(0);
  expect((await asKey("history", "billing/1")).stdout).toMatch(
    /^\d+ {2}\S+Z {2}billing {2}paid\n$/,
  );
  const log = await run("inspect", cluster.file(await cluster.leader()), "--key", "billing/1");
  expect(log.stdout).toContain('(author "billing") (put "billing/1" "paid")');
  const bytes = readFileSync(file, "utf8").trim().slice(-64);
  for (const name of readdirSync(cluster.folder, { recursive: true })) {
    const path = join(cluster.folder, name);
    const content = path === file ? null : readIfFile(path);
    if (content === null) continue;
    expect(content.includes(bytes) || content.includes(bytes, 0, "hex"), name).toBe(false);
  }
  const secret = readFileSync(cluster.secretFile, "utf8");
  expect((await run("cluster", "rotate-secret")).stderr).toContain("error[not-confirmed]");
  expect(readFileSync(cluster.secretFile, "utf8")).toBe(secret);
  const warning = /warning: removing the old secret invalidates \d named keys?: billing/;
  const onTerminal = async (answer: string, meanwhile?: () => Promise<unknown>) => {
    let screen = "";
    const words = [executable, "cluster", "rotate-secret", "--data", cluster.folder];
    const data = async (terminal: Bun.Terminal, bytes: Uint8Array) => {
      const wasAsked = screen.includes("[y/N]");
      screen += new TextDecoder().decode(bytes);
      if (wasAsked || !screen.includes("[y/N]")) return;
      await meanwhile?.();
      terminal.write(answer);
    };
    const child = Bun.spawn(words, { terminal: { data } });
    const exit = await child.exited;
    child.terminal.close();
    return { exit, screen };
  };
  expect(await onTerminal("\r")).toEqual({ exit: 1, screen: expect.stringMatching(warning) });
  expect(await listed()).toEndWith("old-secret");
  // A machine that does not have the new secret yet reissues a key while the question is open.
  const oldSecretFile = join(cluster.folder, "old-secret");
  writeFileSync(oldSecretFile, secret, { mode: 0o600 });
  await keyFile("late", "create", "late", "--read", "late/");
  const reissue = () => keyFile("late", "reissue", "late", "--secret-file", oldSecretFile);
  expect(await onTerminal("y\r", reissue)).toEqual({
    exit: 1,
    screen: expect.stringMatching(/rotation-incomplete.*the question did not list: late/s),
  });
  expect(await listed()).toEndWith("old-secret");
  await run("cluster", "key", "revoke", "late");
  expect((await run("cluster", "rotate-secret")).stderr).toContain("error[not-confirmed]");
  expect(await listed()).toEndWith("old-secret");
  expect((await run("cluster", "rotate-secret", "--yes")).stderr).toMatch(warning);
  expect(await listed()).toEndWith("secret-replaced");
  expect((await asKey("get", "billing/1", "--timeout", "5s")).stderr).toContain(
    "cluster key reissue billing",
  );
  await keyFile("billing", "reissue", "billing");
  expect((await asKey("get", "billing/1")).stdout).toBe("paid");
  await run("cluster", "key", "revoke", "billing");
  expect((await asKey("get", "billing/1")).stderr).toContain('the key "billing" was revoked');
  expect(await listed()).toBeUndefined();
});

test("a prefix that contains an asterisk or a comma needs --wide-prefixes, and is listed in quotes", async () => {
  const rights = ["--write", "a/*", "--write", "a/,b/", "--read", "*", "--read", '#x"2a"'];
  const { stderr } = await run("cluster", "key", "create", "glob", ...rights);
  expect(stderr).toContain("error[wide-prefix]");
  await run("cluster", "key", "create", "glob", ...rights, "--wide-prefixes");
  expect((await run("cluster", "key", "list")).stdout).toMatch(
    /^glob +"a\/\*" "a\/,b\/" +\* "\*" /m,
  );
  await run("cluster", "key", "revoke", "glob");
});
