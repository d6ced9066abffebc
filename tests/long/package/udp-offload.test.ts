/** Tests the kernel's UDP offloads on Node.js, where they need the experimental `node:ffi`. */
import { describe, expect, test } from "bun:test";
import { join } from "node:path";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";
import { lacks, lacksProgram } from "../../support/harness/skip.ts";

const program = join(import.meta.dir, "../../support/harness/burst-program.ts");
const trial = await openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram() {} });
trial.close();
const isSkipped =
  lacksProgram("node") || lacks("a kernel with UDP_SEGMENT", trial.acceptsSegments === true);

async function run(words: string[], variables = {}) {
  const env = { ...process.env, ...variables };
  const child = Bun.spawn(words, { env, stderr: "pipe", timeout: 60_000 });
  const [stdout, stderr] = await Promise.all([child.stdout.text(), child.stderr.text()]);
  expect(await child.exited, stderr).toBe(0);
  return { ...JSON.parse(stdout), stderr };
}

const send = (options = {}, { flags = [], variables = {} } = {}) =>
  run(["node", ...flags, program, JSON.stringify(options)], variables);
const before = (code: string) => ({
  flags: ["--import", `data:text/javascript,${encodeURIComponent(code)}`],
});
/** Its small bucket makes the kernel split each burst before the link. */
const slowLink = "root tbf rate 20mbit burst 10k limit 10m";
const split = [1200, 1200, 100];

describe.skipIf(isSkipped)("on Node.js", () => {
  test("the first burst loads the offloads without a warning, and the next one arrives whole", async () => {
    expect(await send({}, { flags: ["--expose-gc"] })).toEqual({
      sizes: [...split, 2500],
      isIntact: true,
      hasFfi: true,
      stderr: "",
    });
  });

  test("small datagrams load nothing", async () => {
    expect(await send({ lengths: [1000, 1100] })).toMatchObject({ isIntact: true, hasFfi: false });
  });

  test("the application's warnings are printed, even one that is emitted during the load", async () => {
    const { stderr } = await send(
      {},
      before(`const { getBuiltinModule } = process;
        process.getBuiltinModule = (id) => (process.emitWarning("during", "ExperimentalWarning"), getBuiltinModule(id));
        process.once("beforeExit", () => process.emitWarning("FFI after", "ExperimentalWarning"));`),
    );
    expect([...new Set(stderr.match(/Warning: .*/g))]).toEqual([
      "Warning: during",
      "Warning: FFI after",
    ]);
  });

  test.each([
    ["they are turned off", { variables: { RUSTY_BOAT_UDP_OFFLOAD: "off" } }],
    ["the module is missing", before("process.getBuiltinModule = () => undefined")],
    [
      "the module has changed",
      before("process.getBuiltinModule = () => ({ dlopen: () => ({ functions: {} }) })"),
    ],
    [
      "the private field names another descriptor",
      before(`const { get } = Reflect;
        Reflect.get = (target, key) => key.description === "state symbol" ? { handle: { fd: 1 } } : get(target, key);`),
    ],
    [
      "the permission model forbids it",
      { flags: ["--permission", "--allow-fs-read=*", "--allow-net", "--no-warnings"] },
    ],
  ])("bursts are sent singly if %s", async (_, setup) => {
    expect(await send({}, setup)).toMatchObject({
      sizes: [...split, ...split],
      isIntact: true,
      stderr: "",
    });
  });

  test("a burst that the kernel rejects is sent singly", async () => {
    expect(await send({ lengths: [2000], segmentBytes: 10 })).toMatchObject({
      sizes: Array(200).fill(10),
      isIntact: true,
    });
  });

  describe.skipIf(
    lacksProgram("unshare") ||
      lacks(
        "the permission for `unshare -rn`",
        Bun.spawnSync(["unshare", "-rn", "ip", "link"]).success,
      ),
  )("in a network namespace", () => {
    const inNamespace = (script: string) => run(["unshare", "-rn", "bash", "-ec", script]);
    const node = (options: object, flags = "") =>
      `node ${flags} ${program} '${JSON.stringify(options)}'`;

    test.each([
      ["IPv6", { listen: "::1" }],
      ["IPv4 on an IPv6 socket", { listen: "127.0.0.1", from: "::" }],
    ])("a burst arrives whole over %s", async (_, options) => {
      const result = await inNamespace(`ip link set lo up; ${node(options)}`);
      expect(result).toMatchObject({ sizes: [...split, 2500], isIntact: true });
    });

    test("a route whose MTU is below the segment size refuses the offload, and loses nothing", async () => {
      const result = await inNamespace(`ip link set lo up mtu 1000; ${node({})}`);
      expect(result).toMatchObject({ sizes: [...split, ...split], isIntact: true });
    });

    /** Sends from one end of a veth pair to a receiver in a second namespace. */
    const overVeth = (setup: string, lengths: number[], senderFlags = "") =>
      inNamespace(`
        coproc unshare -n sh -c 'echo ready; exec cat'; read -u \${COPROC[0]}
        ip link add near type veth peer name far netns $COPROC_PID
        far="nsenter -t $COPROC_PID -n"
        ip addr add 10.9.0.1/24 dev near; ip link set near up
        $far ip addr add 10.9.0.2/24 dev far; $far ip link set far up address 02:00:00:00:00:02
        ip neigh add 10.9.0.2 lladdr 02:00:00:00:00:02 dev near
        ${setup}
        { $far ${node({ role: "receiver", listen: "10.9.0.2", port: 7000, lengths })} 2>&1 >&3 | {
          read; ${node({ role: "sender", from: "10.9.0.1", to: "10.9.0.2", port: 7000, lengths, isAtOnce: true }, senderFlags)} &
          cat >&2; kill $!; }; } 3>&1`);

    test.skipIf(lacksProgram("ethtool"))(
      "a device without offloads gets the segments",
      async () => {
        const result = await overVeth("ethtool -K near tx off gso off > /dev/null", [6000, 6000]);
        expect(result).toMatchObject({ sizes: Array(10).fill(1200), isIntact: true });
      },
    );

    test.skipIf(
      lacks(
        "a kernel with the queueing discipline tbf",
        Bun.spawnSync(["unshare", "-rn", "sh", "-c", `tc qdisc add dev lo ${slowLink}`]).success,
      ),
    )("a full send buffer loses nothing, and sends no oversized datagram", async () => {
      const { flags } = before(`import { Socket } from "node:dgram";
        const { setSendBufferSize } = Socket.prototype;
        Socket.prototype.setSendBufferSize = function () { setSendBufferSize.call(this, 50_000); };`);
      const setup = `tc qdisc add dev near ${slowLink}`;
      const result = await overVeth(setup, Array(10).fill(48_000), `${flags[0]} "${flags[1]}"`);
      expect(result).toMatchObject({ sizes: Array(400).fill(1200), isIntact: true });
    });
  });

  test("a burst does not pass the datagrams that the runtime has queued", async () => {
    const result = await send(
      { lengths: [2500, 2500, 2500] },
      before(`import { Socket } from "node:dgram";
        let count = 0;
        Socket.prototype.getSendQueueCount = () => (++count === 2 ? 1 : 0);`),
    );
    expect(result).toMatchObject({ sizes: [...split, ...split, 2500], isIntact: true });
  });
});
