/**
 * Tests behavior that differs on Windows, on macOS and on unusual machines, using simulated
 * platforms. `verify platforms` runs on the real platforms where it can.
 */
import { afterEach, beforeEach, describe, expect, test } from "bun:test";
import {
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { scripts } from "../../../package.json";
import { millis, nodeId } from "../../../src/base/ids.ts";
import { Nodes } from "../../../src/client/nodes.ts";
import { FileDisk } from "../../../src/platform/disk.ts";
import {
  canSendTo,
  hostToBind,
  hostToReach,
  loopbackHost,
} from "../../../src/platform/local-hosts.ts";
import { HostResolver } from "../../../src/platform/resolve-host.ts";
import { freeBytesOf } from "../../../src/platform/resources.ts";
import { lacks, lacksLinux } from "../../support/harness/skip.ts";
import { runAs, startAs } from "../../support/harness/stand-ins.ts";

let folder: string;
beforeEach(() => {
  folder = realpathSync(mkdtempSync(join(tmpdir(), "rusty-boat-system-")));
});
afterEach(() => rmSync(folder, { recursive: true }));

const onLinux = describe.skipIf(lacksLinux());
const disk = `const { FileDisk } = await load("platform/disk.ts");`;

onLinux("Windows", () => {
  test("can create a new folder, and a file with the same name as one that was just removed", async () => {
    const code = `${disk}
      const disk = new FileDisk("a/b", () => {});
      disk.create("x", new Uint8Array(1));
      disk.append("x", new Uint8Array(1));
      disk.remove("x");
      disk.create("x", new Uint8Array(3));
      disk.syncFolder();
      console.log(disk.size("x"), disk.identity("x").birthTime);`;
    expect(await runAs("windows", folder, code)).toBe("3 0n");
  });

  test("writes a backup to a folder even though folders cannot be synced", async () => {
    const code = `const storage = (await load("backup/target.ts")).folderStorage("backups");
      await storage.prepare();
      await storage.write("file", [new Uint8Array(1)]);
      console.log(fs.readdirSync("backups").join());`;
    expect(await runAs("windows", folder, code)).toBe("file");
  });

  test("replaces cluster.json even if a reader briefly has it open", async () => {
    const code = `
      let refusals = 3;
      wrap(fs, "renameSync", (rename, ...paths) => refusals-- > 0 ? fail("EPERM") : rename(...paths));
      (await load("devcluster/cluster-file.ts")).writeClusterFile(".", { clusterId: 1, nodes: [] });
      console.log(fs.readdirSync(".").join());`;
    expect(await runAs("windows", folder, code)).toBe("cluster.json");
  });

  test("keeps waiting for a folder's owner whose pipe is busy, until the wait is aborted", async () => {
    const code = `
      const net = require("node:net");
      const stop = new AbortController();
      const errors = ["EBUSY", "ETIMEDOUT", "EBUSY"];
      wrap(net, "connect", () => {
        const socket = new net.Socket();
        const code = errors.shift();
        // The last connection is never accepted.
        setImmediate(() => code ? socket.emit("error", Object.assign(new Error(), { code })) : stop.abort());
        return socket;
      });
      const { findServingProcess } = await load("embedded/sharing/greeting.ts");
      const { kind } = await findServingProcess({ folder: ".", node: 1 }, stop.signal);
      console.log(kind, stop.signal.aborted);`;
    expect(await runAs("windows", folder, code)).toBe("free true");
  });

  test("stops a node by sending it a message, and reports that nodes cannot be paused", async () => {
    const code = `
      Bun.spawn = () => ({ exited: new Promise(() => {}), kill: console.log, send: (message) => console.log(isStopRequest(message)) });
      const { spawnNode, isStopRequest } = await load("devcluster/node-process.ts");
      const node = spawnNode([], "log");
      node.signal("SIGTERM");
      try { node.signal("SIGSTOP"); } catch ({ details }) { console.log(details.code, details.exitCode); }
      node.signal("SIGKILL");`;
    expect(await runAs("windows", folder, code)).toBe("true\nnot-on-windows 7\nSIGKILL");
  });

  test("kills a lock's command together with its descendants", async () => {
    const code = `
      Bun.spawn = () => ({ pid: 2 ** 30, exited: new Promise(() => {}), kill: console.log });
      Bun.spawnSync = (words) => console.log(words.join(" "));
      const { startChildProcess } = await load("platform/child-process.ts");
      const child = startChildProcess({ argv: ["npm"], gracePeriodMs: 0 });
      child.signal("SIGINT");
      child.signal("SIGTERM");`;
    expect(await runAs("windows", folder, code)).toBe("taskkill /pid 1073741824 /t /f\nSIGKILL");
  });

  test("sets a socket's buffer sizes, and uses IPv4-mapped addresses on an IPv6 socket", async () => {
    const code = `
      const sizes = {};
      const symbols = {
        setsockopt: (socket, level, option, [bytes]) => ((sizes[[socket, level, option]] = bytes), 0),
        getsockopt: (socket, level, option, value) => ((value[0] = sizes[[socket, level, option]]), 0),
      };
      process.getBuiltinModule = () => ({ dlopen: (name) => name === "ws2_32.dll" ? { symbols } : fail("ENOENT") });
      Bun.udpSocket = () => ({ fd: 9, address: { family: "IPv6" }, send: (_, port, host) => console.log(host) });
      const socket = await (await load("platform/udp-socket.ts")).openUdpSocket({ host: "::", port: 0 }, {});
      socket.send([{ to: { host: "127.0.0.1", port: 1 }, bytes: new Uint8Array(1) }]);
      console.log(socket.receiveBuffer.bytes, JSON.stringify(sizes));`;
    expect(await runAs("windows", folder, code)).toBe(
      '::ffff:127.0.0.1\n4194304 {"9,65535,4097":4194304,"9,65535,4098":4194304}',
    );
  });
});

onLinux("macOS", () => {
  test("a suspended process keeps its lock even if its listen queue is full, and a killed process loses it", async () => {
    const locks = `const { acquireSocketLock, findHolder } = await load("platform/locks/socket-lock.ts");`;
    const holder = startAs(
      "macos",
      folder,
      `${locks}
      (await acquireSocketLock(".", "lock", {})).release();
      console.log((await acquireSocketLock(".", "lock", {})).kind);
      setInterval(() => {}, 1000);`,
    );
    try {
      await holder.stdout.getReader().read();
      holder.kill("SIGSTOP");
      const code = `${locks}
        const kinds = new Set();
        for (let attempt = 0; attempt < 600; attempt++) kinds.add((await findHolder(".", "lock", {}))?.kind);
        console.log([...kinds].join(" or "));`;
      expect(await runAs("macos", folder, code)).toBe("running");
    } finally {
      holder.kill("SIGKILL");
      await holder.exited;
    }
    const code = `${locks} console.log((await acquireSocketLock(".", "lock", {})).kind);`;
    expect(await runAs("macos", folder, code)).toBe("acquired");
  });

  test("flushes the drive's cache after a backup file has been renamed to its final name", async () => {
    const code = `
      const { systemDriveFlush } = await load("platform/drive-flush.ts");
      systemDriveFlush.start = (_, onDone) => (console.log(fs.readdirSync(".").join()), onDone(null));
      await (await load("backup/target.ts")).folderStorage(".").write("file", [new Uint8Array(1)]);`;
    expect(await runAs("macos", folder, code)).toBe("file");
  });

  test("falls back to smaller socket buffers until the kernel accepts the size", async () => {
    const code = `
      const sizes = {};
      const { Socket } = require("node:dgram");
      for (const name of ["Recv", "Send"])
        Socket.prototype["set" + name + "BufferSize"] = (bytes) => bytes > 3_700_000 ? fail("ENOBUFS") : (sizes[name] = bytes);
      const { openUdpSocket } = await load("platform/packaged/dgram-socket.ts");
      (await openUdpSocket({ host: "127.0.0.1", port: 0 }, {})).close();
      console.log(sizes.Recv, sizes.Send);`;
    expect(await runAs("macos", folder, code)).toBe("2097152 2097152");
  });
});

describe("a file's creation time", () => {
  test("is treated as unknown without statx, so that a modified file is not mistaken for a copy", async () => {
    const code = `${disk}
      const disk = new FileDisk("data", () => {});
      disk.create("x", new Uint8Array(1));
      console.log(disk.identity("x").birthTime);`;
    expect(await runAs("withoutStatx", folder, code)).toBe("0n");
  });

  const lacksUnix = lacks("Unix", process.platform !== "win32");
  test.skipIf(lacksUnix)("is trusted for a new file, even though it equals the change time", () => {
    // This loop waits until the file system's clock has advanced.
    const timesOf = (path: string) => statSync(path, { bigint: true });
    for (let count = 0; timesOf(folder).ctimeNs === timesOf(folder).birthtimeNs; count++) {
      writeFileSync(join(folder, "tick"), "");
      rmSync(join(folder, "tick"));
      if (lacks("a file system with creation times", count < 100_000)) return;
    }
    const path = join(folder, "data");
    mkdirSync(path);
    writeFileSync(join(path, "x"), "");
    const { birthTime } = new FileDisk(path, () => {}).identity("x");
    expect(birthTime).toBe(timesOf(join(path, "x")).birthtimeNs);
  });
});

onLinux("the parents of a data folder", () => {
  test("are synced if they gain a new entry, and errors that mean the sync is unsupported are ignored", async () => {
    const code = `
      let failure = null;
      wrap(fs, "fsyncSync", (_, file) => failure ? fail(failure) : console.log(fs.readlinkSync("/proc/self/fd/" + file)));
      ${disk}
      new FileDisk("a/b", () => {});
      for (failure of ["EINVAL", "EROFS", "EIO"])
        try { new FileDisk("a/b", () => {}); } catch ({ code }) { console.log(failure, code); }`;
    expect(await runAs("none", folder, code)).toBe(`${folder}/a\n${folder}\nEIO io`);
  });
});

test.each([
  ["both IPv4 and IPv6", ["127.0.0.1", "::1"], "127.0.0.1", "::"],
  ["only IPv4", ["127.0.0.1", "10.0.0.1"], "127.0.0.1", "0.0.0.0"],
  ["only IPv6", ["::1", "fd00::1"], "::1", "::"],
  ["no known addresses", [], "127.0.0.1", "::"],
])("chooses the loopback and wildcard hosts for a machine with %s", (_, own, loopback, all) => {
  expect([loopbackHost(own), hostToBind("localhost", own), hostToReach("::", own)]).toEqual(
    Array(3).fill(loopback),
  );
  expect([hostToBind("::", own), hostToBind("0.0.0.0", own)]).toEqual([all, "0.0.0.0"]);
  expect([hostToReach("0.0.0.0", own), hostToReach("db", own)]).toEqual(["127.0.0.1", "db"]);
});

test("on a machine without 127.0.0.1, nodes and clients default to ::1", async () => {
  const code = `
    wrap(require("node:os"), "networkInterfaces", () => ({ lo: [{ address: "::1" }] }));
    const { findCluster } = await load("connection/cluster-search.ts");
    const { nodes } = findCluster({ lists: [], dataSource: null, readClusterFile: () => null, findSecretFile: () => null });
    const { nodeCommand } = await load("cli/commands/node.ts");
    console.log(nodes[0].address.host, nodeCommand.args.listen.default);`;
  expect(await runAs("none", folder, code)).toBe("::1 [::1]:7101");
});

test("the resolver reports a name's addresses only once, and a socket can send only to addresses of a matching family", async () => {
  const found: unknown[] = [];
  let now = 0;
  const resolver = new HostResolver({
    ...{ lookup: async () => ["fd00::2"], clock: { now: () => millis(now) } },
    onFirstAddresses: (...words) => found.push(words),
  });
  for (; now < 6000; now += 2000) await resolver.resolve("db", 1000);
  expect(found).toEqual([["db", ["fd00::2"]]]);
  const hosts = ["0.0.0.0", "10.0.0.1", "fd00::1", "::", "db"];
  expect(hosts.map((host) => canSendTo(host, "fd00::2"))).toEqual([false, false, true, true, true]);
  expect(hosts.map((host) => canSendTo(host, "10.0.0.2"))).toEqual([true, true, false, true, true]);
});

test("a node with several addresses appears only once in a client's error report", () => {
  const nodes = new Nodes(
    ["::1", "a.test"].map((host) => ({ id: nodeId(1), address: { host, port: 1 } })),
  );
  nodes.onDatagram(nodes.all[1]!, nodeId(1), millis(5));
  expect(nodes.reports(millis(5))).toMatchObject([{ id: 1, address: { host: "a.test" } }]);
});

test("checkouts use LF line endings, and `npm start` does not need a POSIX shell", () => {
  expect(readFileSync(join(import.meta.dir, "../../../.gitattributes"), "utf8")).toMatch(
    /^\* text=auto eol=lf$/m,
  );
  // cmd.exe treats a slash as the start of an option unless the path is quoted.
  for (const script of Object.values(scripts))
    for (const command of script.split(" && "))
      expect(command).toMatch(/^(bun|node|tsc|biome|"[\w/-]+") /);
});

test("free space is computed from the fragment size", () => {
  expect(freeBytesOf({ blocks: 9, bavail: 2, bsize: 1 << 20, frsize: 4096 })).toBe(8192);
});
