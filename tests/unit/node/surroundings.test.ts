/** Tests what a node logs about its container. */
import { expect, test } from "bun:test";
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryFolder } from "../../../scripts/shared/leftovers.ts";
import { derivedClusterId, parseClusterId } from "../../../src/node/config.ts";
import {
  findBuildOutput,
  logMemory,
  warnIfOnlyOnLoopback,
} from "../../../src/node/surroundings.ts";
import { containerMemoryBytes, isInContainer } from "../../../src/platform/resources.ts";

const mib = 2 ** 20;

function linesOf(write) {
  const lines = [];
  write({ info: (text) => lines.push(`info ${text}`), warn: (text) => lines.push(`warn ${text}`) });
  return lines.join("\n");
}

test.each([
  [{}, null, /^info n1 may use 256 MiB of memory; it has found no container limit$/],
  [{}, 256 * mib, /^info .* of the container's 256 MiB$/],
  [{}, 255 * mib, /^warn .* exceeds the container's limit of 255 MiB.* --memory-max/],
  [{ isEmbedded: true }, 255 * mib, /^warn .* `memoryBytes`/],
])("a node logs its memory, and warns if the container has less (%j, %p)", (more, limit, line) => {
  const config = { id: 1, memoryBytesMax: 256 * mib, ...more };
  expect(linesOf((log) => logMemory(config, limit, log))).toMatch(line);
});

function configOn(host, more = {}) {
  const listen = { host, port: 7 };
  const peers = new Map([[1, listen]]);
  const clusterId = derivedClusterId(peers);
  return { id: 1, listen, peers, clusterId, dataFolder: temporaryFolder(), ...more };
}

test.each([
  ["127.0.0.1", true],
  ["::1", true],
  ["localhost", true],
  ["::", false],
  ["10.0.0.1", false],
])("a node in a container that listens on %s warns: %p", (host, warns) => {
  const lines = linesOf((log) => warnIfOnlyOnLoopback(configOn(host, { clusterId: 0xabc }), log));
  expect(lines).toMatch(warns ? /^warn .*only on loopback.*--listen '\[::\]:7'$/ : /^$/);
});

test.each([
  [null, "give it a secret and --listen"],
  ["secret", "give it --listen"],
])("with the secret file %p, the advice about loopback is to %s", (secretFile, advice) => {
  const config = configOn("127.0.0.1", { secretFile });
  expect(linesOf((log) => warnIfOnlyOnLoopback(config, log))).toContain(advice);
});

test("the advice about loopback keeps a cluster ID that was derived from the address", () => {
  const config = configOn("127.0.0.1");
  const [, id = ""] =
    /--cluster-id (\w+)$/.exec(linesOf((log) => warnIfOnlyOnLoopback(config, log))) ?? [];
  expect(parseClusterId(id)).toBe(config.clusterId);
});

test("a container is recognized by its engine's file or variable", () => {
  const root = temporaryFolder();
  expect([isInContainer(root, {}), containerMemoryBytes(root)]).toEqual([false, null]);
  for (const name of ["KUBERNETES_SERVICE_HOST", "ECS_CONTAINER_METADATA_URI_V4"])
    expect(isInContainer(root, { [name]: "set" })).toBe(true);
  for (const file of [".dockerenv", "run/.containerenv"]) {
    const other = temporaryFolder();
    mkdirSync(join(other, "run"));
    writeFileSync(join(other, file), "");
    expect(isInContainer(other, {})).toBe(true);
  }
});

test.each([
  ["app/.next/standalone/state", "app/.next"],
  ["app/node_modules/.cache/state", "app/node_modules"],
  ["app/dist/state", "app/dist"],
  ["build/app/state", null],
  ["app/state", null],
])("the build output folder that contains %s is %p", (folder, output) => {
  const root = temporaryFolder();
  mkdirSync(join(root, "app"), { recursive: true });
  writeFileSync(join(root, "app", "package.json"), "{}");
  expect(findBuildOutput(join(root, folder))).toBe(output && join(root, output));
});
