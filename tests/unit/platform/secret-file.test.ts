/**
 * Tests that a process picks up changes to its secret file, and keeps its keys if the file becomes
 * invalid.
 */
import { afterAll, expect, spyOn, test } from "bun:test";
import * as fs from "node:fs";
import { chmodSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { OperatorError } from "../../../src/base/error.ts";
import {
  createSecret,
  deriveSecret,
  followSecretFile,
  readSecrets,
  writeSecrets,
} from "../../../src/platform/secret-file.ts";
import { keysOf } from "../../../src/protocol/encryption.ts";
import { posixTest } from "../../support/harness/skip.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-secret-"));
const path = join(folder, "secret");
afterAll(() => rmSync(folder, { recursive: true, force: true }));

test("a running process uses the keys that are currently in the file, newest first", () => {
  const [first, second] = [createSecret(), createSecret()];
  writeSecrets(path, [first]);
  const keys = followSecretFile(path);
  for (const secrets of [[first], [second, first], [second]]) {
    writeSecrets(path, secrets);
    expect(readSecrets(path)).toEqual(secrets);
    expect(keys.of("client")).toEqual(keysOf(...secrets).of("client"));
  }
});

posixTest(
  "a process keeps its keys if the new file is corrupt, missing, world-readable or for a different role",
  () => {
    const [secret, other] = [createSecret(), createSecret()];
    writeSecrets(path, [secret]);
    const problems: string[] = [];
    const keys = followSecretFile(path, ({ details }) => problems.push(details.code));
    const changes: readonly (() => void)[] = [
      () => writeFileSync(path, "peer:12"),
      () => rmSync(path),
      () => writeSecrets(path, [deriveSecret(other.bytes, "client")]),
      () => {
        writeSecrets(path, [other]);
        chmodSync(path, 0o644);
      },
    ];
    for (const change of changes) {
      change();
      for (let time = 0; time < 2; time++)
        expect(keys.of("peer")).toEqual(keysOf(secret).of("peer"));
    }
    expect(problems).toEqual(["bad-secret", "secret-unreadable", "wrong-secret", "secret-exposed"]);
    chmodSync(path, 0o600);
    expect(keys.of("peer")).toEqual(keysOf(other).of("peer"));
  },
);

posixTest(
  "the error for a world-readable file suggests `chmod` only if this process could run it",
  () => {
    const file = join(folder, "exposed");
    writeSecrets(file, [createSecret()]);
    chmodSync(file, 0o644);
    const advice = (): readonly unknown[] => {
      try {
        return readSecrets(file);
      } catch (error) {
        return (error as OperatorError).details.suggestions;
      }
    };
    const mount = expect.stringContaining("defaultMode: 0440");
    expect(advice()).toEqual([`chmod 600 ${file}`, mount]);
    const access = spyOn(fs, "accessSync").mockImplementation(() => {
      throw Object.assign(new Error("read-only file system"), { code: "EROFS" });
    });
    const onReadOnlyMount = advice();
    access.mockRestore();
    expect(onReadOnlyMount).toEqual([expect.stringContaining("at the source of the mount"), mount]);
  },
);

posixTest("a process keeps its keys if the file becomes unreadable", () => {
  const file = join(folder, "unreadable");
  writeSecrets(file, [createSecret()]);
  const problems: string[] = [];
  const keys = followSecretFile(file, ({ details }) => problems.push(details.code));
  const before = keys.of("client");
  rmSync(file);
  symlinkSync(file, file);
  expect([keys.of("client"), keys.of("client")]).toEqual([before, before]);
  expect(problems).toHaveLength(1);
});
