/** Tests key files, the age streams, and encrypted backups of a simulated node. */
import { afterAll, afterEach, expect, spyOn, test } from "bun:test";
import { chmodSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { generateHybridIdentity, identityToRecipient } from "age-encryption";
import { guardFileName } from "../../../src/backup/backup-file.ts";
import { decrypt, encrypt } from "../../../src/backup/encryption/cipher.ts";
import { checkKey } from "../../../src/backup/encryption/key-check.ts";
import {
  createKeyFile,
  findBackupKey,
  keyFileWarnings,
  readBackupKey,
} from "../../../src/backup/encryption/key-file.ts";
import { loadAccess, loadBackup, verifyBackup } from "../../../src/backup/load.ts";
import { AccessReader } from "../../../src/backup/saved-access.ts";
import { catalogsOf, chooseCatalog } from "../../../src/backup/stores.ts";
import { BackupTarget } from "../../../src/backup/target.ts";
import { RecipientPolicy } from "../../../src/backup/writing/recipient-policy.ts";
import { backupLimits, StoreBackup } from "../../../src/backup/writing/store-backup.ts";
import { listAllKeys } from "../../../src/operations/command.ts";
import { atRevision, closeWorlds, createWorld, until } from "../../support/harness/backup-world.ts";
import { posixTest } from "../../support/harness/skip.ts";

const folder = mkdtempSync(join(tmpdir(), "rusty-boat-keys-"));
afterEach(closeWorlds);
afterAll(() => rmSync(folder, { recursive: true }));

const pathOf = (name) => join(folder, name);
const textOf = (name) => readFileSync(pathOf(name), "utf8");
function fileWith(text) {
  writeFileSync(pathOf("written"), text, { mode: 0o600 });
  return pathOf("written");
}

const publicA = await createKeyFile(pathOf("a"), "today");
const publicB = await createKeyFile(pathOf("b"), "today");
const a = await readBackupKey(pathOf("a"));
const b = await readBackupKey(pathOf("b"));
const bThenA = await readBackupKey(fileWith(textOf("b") + textOf("a")));
const aWithRecovery = await readBackupKey(pathOf("a"), [publicB]);

const failureOf = (promise) =>
  promise.then(
    () => null,
    (error) => error.details ?? error,
  );
const codeOf = async (promise) => (await failureOf(promise))?.code;
const bytesOf = async (chunks) => Buffer.concat(await Array.fromAsync(chunks));

test("new files are encrypted for the first key in the file and for the added recipients", async () => {
  expect(bThenA.recipients).toEqual([publicB]);
  expect(aWithRecovery.recipients).toEqual([publicA, publicB]);
  const reordered = await readBackupKey(pathOf("b"), [publicA, publicB]);
  expect(reordered.fingerprint).toBe(aWithRecovery.fingerprint);
  const fromWindows = Buffer.from(`\ufeff${textOf("a").replaceAll("\n", " \r\n")}`, "utf16le");
  expect((await readBackupKey(fileWith(fromWindows))).recipients).toEqual([publicA]);
});

test("a bad key file or recipient is explained without quoting a private key", async () => {
  const [secret] = a.identities;
  const sealedKey = await bytesOf(encrypt(b, [Buffer.from(textOf("a"))]));
  const cases = [
    [() => readBackupKey(fileWith("# nothing\n")), "it contains no key"],
    [() => readBackupKey(fileWith(`${secret}\n${publicB}`)), "line 2 is a public key"],
    [() => readBackupKey(fileWith(secret.slice(0, -1))), "line 1 is not a valid key"],
    [() => readBackupKey(fileWith("age-encryption.org/v1\n")), "itself encrypted"],
    [() => readBackupKey(fileWith(sealedKey)), "itself encrypted"],
    [() => readBackupKey(fileWith("-----BEGIN AGE ENCRYPTED FILE-----\nYWdl")), "itself encrypted"],
    [() => readBackupKey(fileWith("-----BEGIN OPENSSH PRIVATE KEY-----\nb3Bl")), "an SSH key"],
    [() => readBackupKey(fileWith("ssh-ed25519 AAAAC3Nz ann@host")), "an SSH key"],
    [
      () => readBackupKey(fileWith("# Serial: 1\nAGE-PLUGIN-YUBIKEY-1QQ")),
      "line 2 is a key for an age plugin",
    ],
    [() => readBackupKey(fileWith("# Serial: 1 AGE-PLUGIN-YUBIKEY-1QQ")), "age plugin"],
    [() => readBackupKey(fileWith(`# ${secret}`)), "commented out"],
    [() => readBackupKey(fileWith(`${secret}Q`)), "not a valid key"],
    [
      () => readBackupKey(fileWith(`# a ${secret.slice(0, -1)} # b ${b.identities[0]}`)),
      "not a valid key",
    ],
    [() => readBackupKey(pathOf("a"), ["ssh-ed25519 AAAAC3Nz"]), "an SSH key"],
    [() => readBackupKey(pathOf("a"), [`age1yubikey1${"q".repeat(59)}`]), "age plugin"],
    [() => readBackupKey(fileWith("#".repeat(2 << 20))), "too large"],
    [() => readBackupKey(pathOf("none")), "ENOENT"],
    [() => readBackupKey(secret), "a key was passed instead of a file name"],
    [() => readBackupKey(pathOf("a"), [secret]), "not a valid public key"],
    [() => readBackupKey(pathOf("a"), [publicB.slice(0, -1)]), "not a valid public key"],
  ];
  for (const [read, reason] of cases) {
    const failure = await failureOf(read());
    expect(failure).toMatchObject({
      code: "backup-key-invalid",
      reason: expect.stringContaining(reason),
    });
    expect(JSON.stringify(failure)).not.toContain(secret.slice(20, 40));
  }
});

test.each([" ", "", "\\n", "\t", ", "])(
  "lines that were joined with %j hold the same keys",
  async (separator) => {
    for (const text of [textOf("b") + textOf("a"), bThenA.identities.join("\n")]) {
      const joined = text.replaceAll("\n", separator);
      for (const variant of [joined, `"${joined}"`])
        expect(await readBackupKey(fileWith(variant))).toMatchObject({
          identities: bThenA.identities,
          recipients: [publicB],
          warnings: [],
        });
    }
  },
);

test("a key in a comment never replaces the key that encrypted before", async () => {
  const joined = `${textOf("b").replaceAll("\n", " ")}\n`;
  const read = (text) => readBackupKey(fileWith(text));
  const both = { identities: [...a.identities, ...b.identities], recipients: [publicA] };
  expect(await read(textOf("a") + joined)).toMatchObject({ ...both, warnings: [] });
  expect(await read(joined + textOf("a"))).toMatchObject({
    ...both,
    warnings: [expect.stringContaining("only decrypts")],
  });
  expect(await read(`# ${b.identities[0]}\n${textOf("a")}`)).toMatchObject({
    identities: a.identities,
    warnings: [],
  });
});

test("a key file wins over the text, the text over the variable, and a bad one is an error", async () => {
  const find = async (variable, { file, text } = {}) => {
    const variables = { RUSTY_BOAT_BACKUP_KEY: variable };
    const { key, warnings } = await findBackupKey({ file, text, variables, places: {} });
    expect(warnings.join()).not.toContain(a.identities[0].slice(20, 40));
    return [key?.recipients[0], ...warnings];
  };
  const saying = expect.stringContaining;
  const file = pathOf("a");
  expect(await find(undefined)).toEqual([undefined]);
  expect(await find(textOf("a"))).toEqual([publicA]);
  expect(await find("", { file })).toEqual([publicA]);
  expect(await find(textOf("b"), { file, text: "x" })).toEqual([
    publicA,
    saying("`backupKey` is ignored"),
    saying("KEY is ignored"),
  ]);
  expect(await find(textOf("a"), { text: textOf("b") })).toEqual([
    publicB,
    saying("KEY is ignored"),
  ]);
  expect(await find(textOf("b"), { text: textOf("b") })).toEqual([publicB]);
  for (const [variable, reason] of [
    ["", "has probably been lost"],
    [" ", "has probably been lost"],
    [`${textOf("a")}rest`, "line 4 is not a valid key"],
    [publicA, "is a public key"],
    [file, "not a valid key"],
    [a.identities[0].slice(0, -1), "not a valid key"],
  ]) {
    const failure = await failureOf(find(variable));
    expect(failure).toMatchObject({ code: "backup-key-invalid", reason: saying(reason) });
    expect(JSON.stringify(failure)).not.toContain(a.identities[0].slice(20, 40));
    expect(await codeOf(find(undefined, { text: variable }))).toBe("backup-key-invalid");
  }
});

posixTest(
  "a new key file is private and never replaces a file, and an unsafe place is reported",
  async () => {
    expect(statSync(pathOf("a")).mode & 0o777).toBe(0o600);
    const before = textOf("a");
    expect(await failureOf(createKeyFile(pathOf("a"), ""))).toMatchObject({
      code: "file-exists",
      reason: expect.stringContaining("already exists"),
    });
    expect(textOf("a")).toBe(before);
    const warningsOf = (places) =>
      keyFileWarnings(pathOf("b"), { target: "s3://b", ...places }).join();
    expect(warningsOf({ data: pathOf("b").slice(0, -3) })).toBe("");
    const inTarget = findBackupKey({
      file: pathOf("b"),
      variables: {},
      places: { target: folder },
    });
    expect((await failureOf(inTarget)).message).toContain("is in the backup folder");
    expect(warningsOf({ data: folder })).toContain("is in the data folder");
    chmodSync(pathOf("b"), 0o604);
    expect(warningsOf({})).toContain("chmod 600");
  },
);

test("every flipped byte and every truncation is reported as damage, not as a wrong key", async () => {
  const sealed = await bytesOf(encrypt(a, [Buffer.from("text")]));
  const open = (bytes) => bytesOf(decrypt(a, [bytes], { path: "f" }));
  expect(`${await open(sealed)}`).toBe("text");
  for (let at = 0; at < sealed.length; at += 3) {
    const flipped = Buffer.from(sealed);
    flipped[at] ^= 1;
    expect([at, await codeOf(open(flipped))]).toEqual([at, "backup-damaged"]);
    expect([at, await codeOf(open(sealed.subarray(0, at)))]).toEqual([at, "backup-damaged"]);
  }
});

test("the streams read little ahead, yield to the event loop, and close their source", async () => {
  const megabyte = new Uint8Array(1 << 20).fill(65);
  const source = { chunks: 0, isClosed: false };
  function* endless(first = megabyte) {
    Object.assign(source, { chunks: 0, isClosed: false });
    try {
      for (yield first; ; source.chunks++) yield megabyte;
    } finally {
      source.isClosed = true;
    }
  }
  let turns = 0;
  let timer = setImmediate(function count() {
    turns += 1;
    timer = setImmediate(count);
  });
  const sealed = await bytesOf(encrypt(a, [megabyte, megabyte]));
  clearImmediate(timer);
  expect(turns).toBeGreaterThanOrEqual(8);
  for (const stream of [
    () => encrypt(a, endless()),
    () => decrypt(a, endless(sealed), { path: "f" }),
  ]) {
    for await (const _ of stream()) break;
    expect(source).toEqual({ chunks: 0, isClosed: true });
  }
  expect((await failureOf(bytesOf(decrypt(a, endless(), { path: "f" })))).reason).toContain(
    "the header does not end",
  );
});

test("an error of the source is passed on, and is not mistaken for damage", async () => {
  const sealed = await bytesOf(encrypt(a, [new Uint8Array(100_000)]));
  const failure = new Error("the connection broke");
  function* broken(length) {
    yield sealed.subarray(0, length);
    throw failure;
  }
  expect(await failureOf(bytesOf(encrypt(a, broken(10))))).toBe(failure);
  for (const length of [10, 90_000])
    expect(await failureOf(bytesOf(decrypt(a, broken(length), { path: "f" })))).toBe(failure);
});

/** A world in which each step names its key. */
async function keyedWorld() {
  const world = await createWorld();
  const keyed = (key) => world.target.with({ key });
  return {
    ...world,
    keyed,
    run: (step, key, options = {}) => world.create(options, keyed(key)).backup[step](),
    /** Adds a full copy as release 0.13.0 does, which accepts fewer recipients. */
    async copyAsOldRelease(key) {
      using _count = spyOn(RecipientPolicy.prototype, "checkCount").mockResolvedValue();
      using _access = spyOn(StoreBackup.prototype, "saveAccess").mockResolvedValue();
      await world.create({}, keyed(key)).backup.once();
    },
    verify: (key) => verifyBackup(keyed(key), {}),
    restore: (key, moment = undefined) => world.load(moment, keyed(key)),
  };
}

test("an encrypted backup contains no plain text, and restores each point in time [slow]", async () => {
  const { follow, keyed, restore, files, names, events } = await keyedWorld();
  const { save, stop } = follow({ partsMax: 2 }, keyed(a));
  const first = await save("secret-key", "secret-1");
  for (const number of [2, 3, 4, 5]) await save("secret-key", `secret-${number}`);
  await stop();
  expect([...files.keys()].filter((name) => !name.endsWith(".age"))).toEqual([guardFileName]);
  for (const bytes of files.values())
    expect(Buffer.from(bytes).toString("latin1")).toMatch(
      /^age-encryption\.org\/v1\n(?!.*(secret|RUSTBACK))/s,
    );
  expect(await restore(a, atRevision(first + 1))).toBe("secret-key=secret-2");
  expect(await restore(a)).toBe("secret-key=secret-5");
  expect([names(".full.age").length, events.includes("lost")]).toEqual([1, false]);
});

test("with a missing or wrong key, nothing is written, deleted or restored", async () => {
  const { put, run, restore, files } = await keyedWorld();
  await put("k", "1");
  await run("once", a);
  await put("k", "2");
  await run("once", a);
  await put("k", "3");
  const before = new Map(files);
  for (const [key, code] of [
    [undefined, "backup-key-missing"],
    [b, "backup-key-wrong"],
  ]) {
    for (const step of ["once", "catchUp", "follow"])
      expect([step, await codeOf(run(step, key, { keepMs: 0 }))]).toEqual([step, code]);
    expect(await codeOf(restore(key))).toBe(code);
  }
  expect(files).toEqual(before);
});

test("a damaged newest file neither hides a wrong key nor stops a backup with the right key", async () => {
  const { put, run, restore, files, names } = await keyedWorld();
  await put("k", "1");
  await run("once", a);
  await put("k", "2");
  await run("catchUp", a);
  files.get(names(".changes.age")[0])[40] ^= 1;
  expect(await codeOf(run("once", b))).toBe("backup-key-wrong");
  await run("once", a);
  expect(await restore(a)).toBe("k=2");
});

test("a running unencrypted backup stops once another process encrypts the target", async () => {
  const { put, follow, run, names } = await keyedWorld();
  const { stored, ended } = follow({ storeMs: 1e9 });
  await stored(1);
  await put("k", "fetched, but not yet stored");
  await run("once", a);
  expect([(await ended).details.code, names(".changes")]).toEqual(["backup-key-missing", []]);
});

test("an unencrypted backup continues with a key, and its files are kept until they are obsolete", async () => {
  const { put, run, restore, files, names, reports, keyed } = await keyedWorld();
  const first = await put("k", "1");
  await run("once", undefined);
  await put("k", "2");
  await run("catchUp", a);
  expect(reports.join()).toContain(
    `encrypted for ${publicA}; the target still has 1 unencrypted file`,
  );
  expect([names(".access").length, names(".access.age").length]).toEqual([0, 1]);
  expect(await restore(a)).toBe("k=2");
  expect(await restore(a, atRevision(first))).toBe("k=1 (unencrypted)");
  expect(await verifyBackup(keyed(a), {})).toMatchObject({
    encryption: { encrypted: true },
    warnings: [expect.stringContaining("still has 1 unencrypted file")],
  });
  await run("once", a, { keepMs: -1000 });
  expect([...files.keys()].filter((name) => !name.endsWith(".age"))).toEqual([guardFileName]);
});

for (const [change, key] of [
  ["a new first key", bThenA],
  ["a new recipient", aWithRecovery],
]) {
  test(`after ${change}, that key alone restores the latest state, and old points remain`, async () => {
    const { put, run, restore, keyed, names, files } = await keyedWorld();
    const first = await put("k", "1");
    await run("once", a);
    await put("k", "2");
    await run("catchUp", a);
    expect(names(".full.age")).toHaveLength(1);
    await run("catchUp", key);
    await run("catchUp", key);
    expect(names(".full.age")).toHaveLength(2);
    expect(await restore(b)).toBe("k=2");
    expect(await loadAccess(keyed(b))).not.toBeNull();
    expect(
      await codeOf(bytesOf(decrypt(b, [files.get(guardFileName)], { path: "f" }))),
    ).toBeUndefined();
    expect(await restore(key, atRevision(first))).toBe("k=1");
    const { problems, spans } = await verifyBackup(keyed(b), {});
    expect(problems.map(({ details }) => details.code)).toEqual(["backup-key-wrong"]);
    expect(spans).toMatchObject([{ from: first + 1, to: first + 1 }]);
  });
}

for (const [kind, between] of [
  ["a retired key", b],
  ["other recipients", aWithRecovery],
]) {
  test(`a file for ${kind} in the middle of the needed files leads to a new full copy`, async () => {
    const { put, run, restore, follow, keyed, names, files } = await keyedWorld();
    await put("k", "1");
    await run("once", a);
    for (const value of ["2", "3"]) {
      await put("k", value);
      await run("catchUp", a);
    }
    const [name] = names(".changes.age");
    files.set(name, await bytesOf(encrypt(between, decrypt(a, [files.get(name)], { path: name }))));
    follow({}, keyed(a));
    await until("there is a second full copy", () => names(".full.age").length === 2);
    expect(await restore(a)).toBe("k=3");
  });
}

test("a recovery key restores the latest state past a copy that it cannot read", async () => {
  const { put, run, copyAsOldRelease, restore, verify, keyed } = await keyedWorld();
  await put("k", "1");
  await run("once", aWithRecovery);
  await put("k", "2");
  await run("catchUp", aWithRecovery);
  await copyAsOldRelease(a);
  const { copy, warning, encryption } = await loadBackup(keyed(b), {
    moment: { kind: "latest" },
    prefix: "",
  });
  copy[Symbol.dispose]();
  expect([await restore(b), encryption.recipientCount]).toEqual(["k=2 (warning)", 2]);
  expect(await verify(b)).toMatchObject({
    problems: [],
    restoresLatest: true,
    warnings: [warning],
    encryption,
  });
  expect(await verify(a)).toMatchObject({
    warnings: [],
    encryption: { encrypted: true, recipientCount: 1 },
  });
  await checkKey(keyed(b), await keyed(b).stores());
});

test("a recovery key never restores an older state instead of one that it cannot read", async () => {
  const { put, run, copyAsOldRelease, restore, verify, keyed } = await keyedWorld();
  const first = await put("k", "1");
  await run("once", aWithRecovery);
  await put("k", "2");
  await copyAsOldRelease(a);
  expect(await codeOf(restore(b))).toBe("backup-key-wrong");
  expect(await codeOf(checkKey(keyed(b), await keyed(b).stores()))).toBe("backup-key-wrong");
  expect(await verify(b)).toMatchObject({
    problems: [{ details: { code: "backup-key-wrong" } }],
    spans: [{ to: first }],
    restoresLatest: false,
    isAccessReadable: true,
    encryption: { recipientCount: 1 },
  });
  expect(await restore(b, atRevision(first))).toBe("k=1");
});

test("a backup with fewer recipients writes and deletes nothing, until it has them or a new target", async () => {
  const { put, run, restore, files } = await keyedWorld();
  await run("once", aWithRecovery);
  await put("k", "1");
  await run("once", aWithRecovery);
  await put("k", "2");
  const before = new Map(files);
  for (const step of ["once", "catchUp", "follow"])
    expect([step, await codeOf(run(step, a, { keepMs: 0 }))]).toEqual([step, "backup-key-missing"]);
  expect(files).toEqual(before);
  await run("once", aWithRecovery);
  expect(await restore(b)).toBe("k=2");
  files.clear();
  await run("once", a);
});

const [publicC, publicD] = await Promise.all(
  ["c", "d"].map((name) => createKeyFile(pathOf(name), "today")),
);
test.each([
  ["replaces the recovery key", "a", [publicC], "backup-key-missing"],
  ["replaces it by two", "a", [publicC, publicD], "backup-key-missing"],
  ["replaces it during a change of keys", "ca", [publicD], "backup-key-missing"],
  ["adds a recipient", "a", [publicC, publicB], undefined],
  ["changes the main key", "ca", [publicB], undefined],
  ["changes the main key, and adds a recipient", "ca", [publicD, publicB], undefined],
  ["replaces a lost main key", "cb", [publicB], undefined],
])("the recovery key keeps the latest state if a backup %s", async (_, names, recipients, code) => {
  const { put, run, restore } = await keyedWorld();
  await put("k", "1");
  await run("once", aWithRecovery);
  await put("k", "2");
  const key = await readBackupKey(fileWith([...names].map(textOf).join("")), recipients);
  expect(await codeOf(run("once", key))).toBe(code);
  expect(await restore(b)).toBe(code === undefined ? "k=2" : "k=1");
});

test("a recipient that only the access file still has is not dropped", async () => {
  const { run, copyAsOldRelease } = await keyedWorld();
  await run("once", aWithRecovery);
  await copyAsOldRelease(a);
  expect(await codeOf(run("once", a))).toBe("backup-key-missing");
});

test("a running backup stops once another process adds a recipient", async () => {
  const { follow, run, keyed } = await keyedWorld();
  const { save, ended } = follow({}, keyed(a));
  await save("k", "1");
  await run("once", aWithRecovery);
  expect((await ended).message).toContain("for 2 keys, but this backup only for 1");
});

test("a running backup does not replace an access file that has more recipients", async () => {
  const { run, follow, keyed } = await keyedWorld();
  const { save, ended } = follow({}, keyed(a));
  await save("k", "1");
  using _ = spyOn(StoreBackup.prototype, "writeFull").mockRejectedValue(new Error("killed"));
  await failureOf(run("once", aWithRecovery));
  expect((await ended).message).toContain(".access.age is encrypted for 2 keys");
  expect(await loadAccess(keyed(b))).not.toBeNull();
});

test("a backup that may not read the saved users does not replace them", async () => {
  const { run, keyed, files } = await keyedWorld();
  const none = { isComplete: true, isAuthEnabled: false, roles: [], users: [], keys: [] };
  const withRole = { ...none, roles: [{ name: "readers", permissions: [] }] };
  const backUp = async (access, step = "once") => {
    using _ = spyOn(AccessReader.prototype, "read").mockResolvedValue(access);
    return await codeOf(run(step, a));
  };
  const hidden = { ...none, isComplete: false };
  for (const access of [none, hidden, hidden, withRole])
    expect(await backUp(access)).toBeUndefined();
  const before = new Map(files);
  for (const step of ["once", "catchUp", "follow"])
    expect(await backUp(hidden, step)).toBe("not-permitted");
  expect(files).toEqual(before);
  expect(await loadAccess(keyed(a))).toEqual(withRole);
});

test("an access file for other keys blocks a recovery key until it is moved away", async () => {
  const { run, verify, keyed, files, names } = await keyedWorld();
  await run("once", aWithRecovery);
  const [name] = names(".access.age");
  files.set(name, await bytesOf(encrypt(a, decrypt(a, [files.get(name)], { path: name }))));
  expect(await verify(b)).toMatchObject({
    problems: [{}],
    isAccessReadable: false,
    restoresLatest: false,
  });
  expect((await failureOf(loadAccess(keyed(b)))).suggestions.at(-1)).toContain("*.access.age");
  files.delete(names(".access.age")[0]);
  expect(await verify(b)).toMatchObject({ problems: [], restoresLatest: true });
});

const aWithC = await readBackupKey(pathOf("a"), [publicC]);

test.each([
  ["a new first key", await readBackupKey(fileWith(textOf("b") + textOf("a")), [publicC]), aWithC],
  ["an added recipient", aWithRecovery, a],
])("a single copy for %s rewrites the access file", async (_, key, before) => {
  const { run, keyed } = await keyedWorld();
  await run("once", before);
  await run("once", key);
  expect(await loadAccess(keyed(b))).not.toBeNull();
});

test("a running backup follows a copy for fewer keys with one of its own", async () => {
  const { copyAsOldRelease, follow, restore, keyed, names, events, reports } = await keyedWorld();
  const { save } = follow({}, keyed(aWithRecovery));
  await save("k", "1");
  expect(reports[0]).toEndWith("the backup is encrypted for 2 keys");
  await copyAsOldRelease(a);
  await until("there is a third copy", () => names(".full.age").length >= 3);
  await save("k", "2");
  expect([await restore(b), names(".full.age").length]).toEqual(["k=2", 3]);
  expect(events.filter((kind) => kind === "foreign-copy")).toHaveLength(1);
});

test("a copy for as many other keys is followed only when the backup's own copy has become old", async () => {
  const { put, run, create, keyed, faults } = await keyedWorld();
  await put("k", "1");
  await run("once", aWithRecovery);
  const target = keyed(aWithRecovery);
  let nowMs = Date.now();
  const { source } = create();
  const context = {
    source,
    keepMs: null,
    report() {},
    limits: backupLimits,
    clock: { now: () => 0 },
    unixMs: () => nowMs,
  };
  using backup = await StoreBackup.open(context, target);
  const dueAtMs = backup.catalog.fulls[0].timeMs + backupLimits.fullMs;
  for (const value of ["2", "3"]) {
    await put("k", value);
    await run("once", await readBackupKey(fileWith(textOf("c") + textOf("a")), [publicB]));
    await backup.list(target);
  }
  nowMs = dueAtMs - 1;
  expect(backup.isFullDue).toBe(false);
  nowMs = dueAtMs;
  expect(backup.isFullDue).toBe(true);
  await backup.writeFull(target);
  // A slow listing delays the next one, so the backup does not read its own copy.
  faults.beforeRead = (name) => expect(name).toBeNull();
  await backup.list(target);
  expect(backup.isFullDue).toBe(false);
});

test("a copy for fewer keys from a clock that is ahead is followed only once", async () => {
  const { put, run, copyAsOldRelease, create, keyed } = await keyedWorld();
  await put("k", "1");
  await run("once", aWithRecovery);
  const target = keyed(aWithRecovery);
  const { source } = create();
  const context = {
    source,
    keepMs: null,
    report() {},
    limits: backupLimits,
    clock: { now: () => 0 },
    unixMs: () => 1000,
  };
  using backup = await StoreBackup.open(context, target);
  await copyAsOldRelease(a);
  await backup.list(target);
  expect(backup.isFullDue).toBe(true);
  await backup.writeFull(target);
  await backup.list(target);
  expect(backup.isFullDue).toBe(false);
});

test("a copy for fewer keys is followed again if the backup's own copy has an older revision", async () => {
  const { put, run, copyAsOldRelease, create, keyed } = await keyedWorld();
  await put("k", "1");
  await run("once", aWithRecovery);
  const target = keyed(aWithRecovery);
  const { source } = create();
  const context = {
    source,
    keepMs: null,
    report() {},
    limits: backupLimits,
    clock: { now: () => 0 },
    unixMs: Date.now,
  };
  using backup = await StoreBackup.open(context, target);
  await put("k", "2");
  const lagging = await source.copy({ ...listAllKeys, includeValues: true });
  await put("k", "3");
  await copyAsOldRelease(a);
  await backup.list(target);
  spyOn(source, "copy").mockResolvedValueOnce(lagging);
  await backup.writeFull(target);
  expect(backup.isFullDue).toBe(true);
  await backup.writeFull(target);
  expect(backup.isFullDue).toBe(false);
});

test("a backup of a new store is compared with the newest copy of the other stores", async () => {
  const { run, files } = await keyedWorld();
  await run("once", aWithRecovery);
  const other = await createWorld(files);
  const { backup } = other.create({}, other.target.with({ key: a }));
  expect(await codeOf(backup.once())).toBe("backup-key-missing");
});

test("a post-quantum key beside a classic one causes a warning when writing, verifying and restoring", async () => {
  const [main, recovery] = [await generateHybridIdentity(), await generateHybridIdentity()];
  const publicKey = await identityToRecipient(recovery);
  for (const [text, recipients, count] of [
    [main, [publicKey], 0],
    [main, [publicB], 1],
    [textOf("a"), [publicKey], 1],
  ]) {
    const key = await readBackupKey(fileWith(text), recipients);
    const { run, verify, restore } = await keyedWorld();
    await run("once", key);
    expect(key.warnings).toEqual(Array(count).fill(expect.stringContaining("quantum")));
    expect((await verify(key)).warnings).toEqual(key.warnings);
    expect(await restore(key)).toBe(count === 0 ? "" : " (warning)");
  }
});

test("the guard file is written again after the target has been emptied", async () => {
  const { follow, keyed, files, names } = await keyedWorld();
  await follow({}, keyed(a)).save("k", "1");
  files.clear();
  await until("there is a new full copy", () => names(".full.age").length === 1);
  expect(files.has(guardFileName)).toBe(true);
});

test("a retired key is not needed once the newest files are encrypted for the current one", async () => {
  const { put, run, restore, follow, keyed, names } = await keyedWorld();
  await put("k", "1");
  await run("once", a);
  const { save, stop } = follow({}, keyed(bThenA));
  await until("there is a second full copy", () => names(".full.age").length === 2);
  for (const value of ["2", "3", "4"]) await save("k", value);
  await stop();
  await run("catchUp", b);
  expect([names(".full.age").length, await restore(b)]).toEqual([2, "k=4"]);
  expect(await codeOf(run("once", a))).toBe("backup-key-wrong");
});

test("the key of another store in the target is not needed", async () => {
  const { run, files } = await keyedWorld();
  await run("once", a);
  const name = "000000000000009.20990101T000000.000Z.000000000007.full.age";
  files.set(name, await bytesOf(encrypt(b, [])));
  expect(await codeOf(run("once", a))).toBeUndefined();
});

for (const ending of [".full.age", ".changes.age"]) {
  test(`a short run takes a full copy if only the ${ending} file has other recipients`, async () => {
    const { put, run, names, files } = await keyedWorld();
    await put("k", "1");
    await run("once", aWithRecovery);
    await put("k", "2");
    await run("catchUp", aWithRecovery);
    const [name] = names(ending);
    files.set(name, await bytesOf(encrypt(a, decrypt(a, [files.get(name)], { path: name }))));
    await run("catchUp", aWithRecovery);
    expect(names(".full.age")).toHaveLength(2);
  });
}

test("a new store does not add files for a different key", async () => {
  const { run, files } = await keyedWorld();
  await run("once", a);
  const other = await createWorld(files);
  expect(await codeOf(other.create({}, other.target.with({ key: b })).backup.once())).toBe(
    "backup-key-wrong",
  );
});

for (const ending of [".changes.age", ".access.age"]) {
  test(`a restore notices, and a verification fails, if a ${ending} file has been replaced with an unencrypted one`, async () => {
    const { put, run, restore, names, files, keyed } = await keyedWorld();
    await run("once", a);
    await put("k", "1");
    await run("catchUp", a);
    const [name] = names(ending);
    files.set(name.slice(0, -4), await bytesOf(decrypt(a, [files.get(name)], { path: name })));
    files.delete(name);
    expect(await restore(a)).toBe("k=1 (unencrypted)");
    expect(await codeOf(loadAccess(keyed(a)))).toBe(
      ending === ".access.age" ? "backup-not-encrypted" : undefined,
    );
    expect(await verifyBackup(keyed(a), {})).toMatchObject({
      encryption: { encrypted: ending === ".access.age" },
      problems: [{ details: { code: "backup-not-encrypted" } }],
    });
  });
}

test("the guard file must be created, but need not be overwritten", async () => {
  const listed = [];
  const target = new BackupTarget("b", {
    list: async () => listed,
    write: async (name) => name !== guardFileName || Promise.reject(new Error("locked")),
  }).with({ key: a });
  const name = "000000000000005.20300101T000000.000Z.000000000007.full.age";
  expect(await codeOf(target.write(name, []))).toBe("backup-target-failed");
  listed.push({ name: guardFileName, bytes: 1 });
  await target.stores();
  expect(await target.write(name, [])).toMatchObject({ name });
});

test("unencrypted files without a store ID are chosen only if the encrypted store descends from them", () => {
  const unnamed = "000000000000005.20300101T000000.000Z.full";
  const storeAtFive = (owner) => {
    const names = [unnamed, `000000000000009.20300102T000000.000Z.${owner}.full.age`];
    const catalogs = catalogsOf(names.map((name) => ({ name, bytes: 1 })));
    return chooseCatalog(catalogs, { location: "b", moment: atRevision(5) }).owner.id;
  };
  expect([storeAtFive("000000000007"), storeAtFive("000000000007-from-000000000000")]).toEqual([
    7, 0,
  ]);
});
