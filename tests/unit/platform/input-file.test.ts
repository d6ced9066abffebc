import { afterAll, expect, test } from "bun:test";
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { exportedName, isForeignPipe, readInputFile } from "../../../src/platform/input-file.ts";
import { followSecretFile, readSecrets } from "../../../src/platform/secret-file.ts";
import { lacksPosix, posixTest } from "../../support/harness/skip.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-"));
afterAll(() => rmSync(folder, { recursive: true }));

const secret = `peer:${"ab".repeat(32)}\n`;
const read = (name: string) => Buffer.from(readInputFile(name)).toString();

/** Creates a named pipe that delivers `text` once, and returns its path. */
function pipeWith(name: string, text: string, mode = "600"): string {
  const path = join(folder, name);
  Bun.spawnSync(["mkfifo", "-m", mode, path]);
  Bun.spawn(["sh", "-c", 'printf %s "$1" > "$0"', path, text]);
  return path;
}

posixTest("a pipe is read once, and its contents stay available after the pipe is removed", () => {
  const path = pipeWith("once", secret);
  const keys = followSecretFile(path);
  expect(readSecrets(path)).toHaveLength(1);
  rmSync(path);
  expect([read(path), readSecrets(path).length, keys.of("peer").length]).toEqual([secret, 1, 1]);
});

posixTest("a regular file that replaces a pipe is read again on every call", () => {
  const path = pipeWith("replaced", "pipe");
  expect(read(path)).toBe("pipe");
  writeFileSync(`${path}.new`, "first");
  Bun.spawnSync(["mv", `${path}.new`, path]);
  expect(read(path)).toBe("first");
  writeFileSync(path, "second");
  expect(read(path)).toBe("second");
});

posixTest("an empty pipe is reported as empty, not as a malformed secret", () => {
  expect(() => readSecrets(pipeWith("empty", ""))).toThrow("the pipe is empty");
});

posixTest("a secret in a world-readable named pipe is rejected", () => {
  const path = pipeWith("exposed", secret, "644");
  expect(() => readSecrets(path)).toThrow("every user of this machine");
  expect(read(path)).toBe(secret);
});

test("a failed read is reported, not retried", () => {
  expect(() => readInputFile(folder)).toThrow("EISDIR");
});

posixTest("an endless input is rejected", () => {
  expect(() => readInputFile("/dev/zero")).toThrow("larger than 16 MiB");
});

posixTest(
  "a file descriptor's exported name works only in a process that has already read it",
  () => {
    const path = join(folder, "file");
    writeFileSync(path, "text");
    const descriptor = openSync(path, "r");
    const name = exportedName(`/dev/fd/${descriptor}`);
    expect([read(name), isForeignPipe(name), exportedName(path)]).toEqual(["text", false, path]);
    closeSync(descriptor);
    expect(() => readSecrets("pipe:/dev/fd/999")).toThrow("it was passed through a pipe");
  },
);

test
  .skipIf(lacksPosix())
  .each([
    "readSecrets('/dev/stdin')[0].kind + readSecrets('/dev/stdin').length",
    "(await new Response(streamInputFile('/dev/stdin')).text()).slice(0, 4) + 1",
  ])("standard input can be a socket or an unnamed file: %s", async (expression) => {
  const source = join(import.meta.dir, "../../../src/platform");
  const program = `import { readSecrets } from "${source}/secret-file.ts";
    import { streamInputFile } from "${source}/input-file.ts";
    console.log(${expression});`;
  const withSocket = Bun.spawn([process.execPath, "-e", program], { stdin: "pipe" });
  withSocket.stdin.write(secret);
  await withSocket.stdin.end();
  const withFile = Bun.spawn([process.execPath, "-e", program], { stdin: Buffer.from(secret) });
  for (const { stdout } of [withSocket, withFile]) expect(await stdout.text()).toBe("peer1\n");
});
