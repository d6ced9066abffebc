import { expect, test } from "bun:test";
import { openUdpSocket } from "../../../src/platform/udp-socket.ts";

test("a probe reports a closed port with its address, and does not report an open port", async () => {
  const local = { host: "127.0.0.1", port: 0 };
  const [arrived, refused] = [Promise.withResolvers(), Promise.withResolvers()];
  const refusals = [];
  const open = await openUdpSocket(local, { onDatagram: arrived.resolve });
  const closed = await openUdpSocket(local, { onDatagram() {} });
  const prober = await openUdpSocket(local, {
    onDatagram() {},
    onConnectionRefused: (address) => refused.resolve(refusals.push(address)),
  });
  closed.close();
  try {
    prober.probePort(open.address);
    await arrived.promise;
    prober.probePort(closed.address);
    await refused.promise;
    expect(refusals).toEqual([closed.address]);
  } finally {
    for (const socket of [open, prober]) socket.close();
  }
});

test("a closed port is reported again on the next probe", async () => {
  const local = { host: "127.0.0.1", port: 0 };
  let refused = Promise.withResolvers();
  const closed = await openUdpSocket(local, { onDatagram() {} });
  const prober = await openUdpSocket(local, {
    onDatagram() {},
    onConnectionRefused: (address) => refused.resolve(address),
  });
  closed.close();
  try {
    for (const _ of ["first probe", "second probe"]) {
      refused = Promise.withResolvers();
      prober.probePort(closed.address);
      expect(await refused.promise).toEqual(closed.address);
    }
  } finally {
    prober.close();
  }
});
