/**
 * Tests reading secrets, certificates and values from pipes and file descriptors, including in
 * child processes and threads.
 */
import { beforeAll, expect, test } from "bun:test";
import { readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createCertificate } from "../../support/harness/certificates.ts";
import { freePorts } from "../../support/harness/ports.ts";
import {
  buildExecutable,
  eventually,
  executable,
  runProgram,
  temporaryFolder,
} from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const port = await freePorts();
const folder = temporaryFolder();
const secret = `peer:${"ab".repeat(32)}\n`;
writeFileSync(join(folder, "secret"), secret, { mode: 0o600 });
beforeAll(buildExecutable);

/** Returns the arguments that run a bash script, in which `$RB` is the executable. */
const bash = (script: string) => ["bash", "-c", `cd ${folder}; RB=${executable}; ${script}`];
const run = (script: string) => runProgram("bash", bash(script).slice(1));

test.skipIf(lacksProgram("openssl"))(
  "a node and its gateway start with piped credentials, and so does a restarted gateway",
  async () => {
    const { certificate, key } = createCertificate(folder, "http");
    await using node = Bun.spawn(
      bash(`mkfifo -m 600 fifo; cat ${key} > fifo &
      exec $RB node --id 1 --listen 127.0.0.1:${port} --data node --http 127.0.0.1:${port} \
        --secret-file <(cat secret) --http-cert /dev/stdin --http-key fifo`),
      { stdin: readFileSync(certificate), stderr: "ignore" },
    );
    const isReady = () =>
      fetch(`https://127.0.0.1:${port}/readyz`, { tls: { rejectUnauthorized: false } }).then(
        ({ ok }) => ok || null,
        () => null,
      );
    await eventually("the gateway", isReady);
    const children = async () => (await run(`pgrep -P ${node.pid} -f gateway`)).stdout.trim();
    const first = await children();
    process.kill(Number(first), "SIGKILL");
    await eventually(
      "a new gateway",
      async () => (![first, ""].includes(await children()) && (await isReady())) || null,
    );
  },
);

test("`cluster up --detach` passes a piped secret to its processes and never writes it to disk", async () => {
  const data = "--data up";
  const up = await run(
    `$RB cluster up 1 --detach ${data} --base-port ${port + 2} --secret-file <(cat secret)`,
  );
  try {
    expect(up.exit).toBe(0);
    expect((await run(`$RB cluster restart 1 ${data}`)).exit).toBe(0);
    const put = `$RB client put a b ${data} --timeout 60s`;
    expect((await run(`cat secret | ${put} --secret-file /dev/stdin`)).exit).toBe(0);
    expect((await run(put)).stderr).toContain("it was passed through a pipe");
    // This command connects to the cluster several times, but the pipe can be read only once.
    expect((await run(`$RB cluster transfer 1 ${data} --secret-file <(cat secret)`)).exit).toBe(0);
    expect((await run(`grep -rl ${"ab".repeat(32)} up`)).stdout).toBe("");
  } finally {
    await run(`$RB cluster down ${data}`);
  }
});

test("`rotate-secret` does not replace a named pipe", async () => {
  const { stderr } = await run(
    "mkfifo -m 600 rotated; cat secret > rotated & $RB cluster rotate-secret --secret-file rotated",
  );
  expect(stderr).toContain("error[secret-unwritable]");
  expect(statSync(join(folder, "rotated")).isFIFO()).toBe(true);
});

test("each process that opens a shared folder uses its own pipe, even after a takeover", async () => {
  const embedded = JSON.stringify(join(import.meta.dir, "../../../src/embedded.ts"));
  writeFileSync(
    join(folder, "app.ts"),
    `import { open } from ${embedded};
    const options = { data: "shared", shared: true, listen: "127.0.0.1:${port + 4}", timeoutMs: 60_000 };
    await using boat = await open({ ...options, secretFile: process.argv[2] });
    console.log(await boat.increment("count"));
    for await (const _ of console) break;
    console.log(await boat.increment("count"));`,
  );
  const start = (descriptor: number) => {
    const script = `exec ${process.execPath} app.ts /dev/fd/${descriptor} ${descriptor}< <(cat secret)`;
    const child = Bun.spawn(bash(script), { stdin: "pipe" });
    const reader = child.stdout.getReader();
    const next = async () => Number(Buffer.from((await reader.read()).value ?? []).toString());
    const finish = async () => {
      child.stdin.write("\n");
      await child.stdin.end();
      return [await next(), await child.exited];
    };
    return { next, finish, [Symbol.dispose]: () => child.kill() };
  };
  using owner = start(20);
  expect(await owner.next()).toBe(1);
  using guest = start(21);
  expect(await guest.next()).toBe(2);
  expect(await owner.finish()).toEqual([3, 0]);
  expect(await guest.finish()).toEqual([4, 0]);
});
