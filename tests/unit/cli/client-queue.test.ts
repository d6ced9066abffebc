/** Tests `client queue`. */
import { expect, test } from "bun:test";
import { labelOfError } from "../../../src/library/queue/queue-texts.ts";
import { client, FakeCluster } from "./client-support.ts";

function clusterWithJobs(error = "no\x1broute"): FakeCluster {
  const cluster = new FakeCluster();
  for (const id of ["a", "b", "c"]) {
    const job = { id, failures: 3, expiries: 0, error, data: { to: id } };
    cluster.write(`queue/mail/:failed/${id}`, JSON.stringify(job));
  }
  cluster.write("queue/billing/pdf/:waiting/00000000ffff-1", "{}");
  return cluster;
}

test("queue lists the queues with their job counts, and lists failed jobs in pages", async () => {
  const cluster = clusterWithJobs();
  expect((await client(["queue"], { cluster })).stdout).toBe(
    " waiting  delayed  running   failed  queue\n" +
      "       0        1        0        0  billing/pdf\n" +
      "       0        0        0        3  mail\n",
  );
  const { stdout, stderr } = await client(
    ["queue", "failed", "mail", "--after", "a", "--limit", "1"],
    { cluster },
  );
  expect(stdout).toMatch(/^b {2}3 attempts {2}no\\\w+route {2}\{"to":"b"\}\n$/);
  expect(stderr).toContain("continue with --after b");
});

test("docs/reference/client.md shows the real output", async () => {
  const document = await Bun.file(`${import.meta.dir}/../../../docs/reference/client.md`).text();
  const cluster = clusterWithJobs("no route");
  let transcript = "";
  for (const [line, words = ""] of document.matchAll(/^\$ rusty-boat client (queue.*)\n/gm)) {
    const { stdout, stderr } = await client(words.split(" "), { cluster });
    transcript += line + stdout + stderr;
  }
  expect(document).toContain(`\`\`\`console\n${transcript}\`\`\``);
});

test("retry and discard require a job ID or --all, which cannot be set through the environment", async () => {
  const cluster = clusterWithJobs();
  const run = (...words: string[]) =>
    client(["queue", ...words], { cluster, environment: { RUSTY_BOAT_ALL: "true" } });
  const refused = [
    ["discard", "mail"],
    ["retry", "mail", "a", "--all"],
    ["retry", "a/:b", "a"],
    ["retry", "mail", "x"],
  ];
  expect(await Promise.all(refused.map(async (words) => (await run(...words)).exit))).toEqual([
    2, 2, 2, 1,
  ]);
  expect((await run("discard", "mail", "a")).stdout).toBe("ok  1 job discarded\n");
  expect((await run("retry", "mail", "--all")).stdout).toBe("ok  2 jobs retried\n");
  expect(JSON.parse((await run("ls", "mail", "--json")).stdout).queues).toEqual([
    { name: "mail", waiting: 2, delayed: 0, running: 0, failed: 0 },
  ]);
});

test("queue lists all queues, even if reading their counts takes several requests", async () => {
  const cluster = new FakeCluster();
  for (let at = 100; at < 220; at++) cluster.write(`queue/${at}/:waiting/00000000ffff-1`, "{}");
  const { stdout, stderr } = await client(["queue"], { cluster });
  expect(stderr).toBe("");
  expect(stdout.match(/ {2}\d{3}\b/g)).toHaveLength(120);
});

test("queue failed explains a job whose last error was not stored, and a job that only crashed", async () => {
  const cluster = new FakeCluster();
  const errors = [{ attempt: 1, name: "Error", message: "no route" }];
  for (const job of [
    { id: "a", failures: 2, errors },
    { id: "b", failures: 1 },
    { id: "c", failures: 0, error: "its worker died" },
  ])
    cluster.write(`queue/mail/:failed/${job.id}`, JSON.stringify({ ...job, expiries: 0, data: 1 }));
  expect((await client(["queue", "failed", "mail"], { cluster })).stdout).toBe(
    "a  2 attempts  the last error was not stored; attempt 1: no route  1\n" +
      "b  1 attempt  the last error was not stored  1\n" +
      "c  its worker died  1\n",
  );
});

test("the error of a job that crashed too often is not labeled as an attempt", () => {
  expect(labelOfError({ attempt: 0, code: "job-lost" })).toBe("too many crashes");
  expect(labelOfError({ attempt: 2, code: "job-lost" })).toBe("too many crashes");
  expect(labelOfError({ attempt: 2, code: "job-lost", stack: "at handler" })).toBe("attempt 2");
});
