/**
 * The Network contract (src/base/network.ts), tested on UDP over loopback and on the simulated
 * network.
 */
import { afterEach, describe, expect, test } from "bun:test";
import type { Address } from "../../src/base/address.ts";
import { must } from "../../src/base/assert.ts";
import type { Network, OnDatagram } from "../../src/base/network.ts";
import { openUdpSocket } from "../../src/platform/udp-socket.ts";
import { SimClock } from "../../src/simulator/clock.ts";
import { SimNetwork } from "../../src/simulator/network.ts";

type World = {
  readonly open: (onDatagram: OnDatagram) => Promise<Network>;
  /** Advances the clock until the promise settles. */
  readonly until: <T>(settled: Promise<T>) => Promise<T>;
};

function simulated(): World {
  const clock = new SimClock();
  const network = new SimNetwork(clock);
  let port = 5000;
  return {
    open: async (onDatagram) => {
      port += 1;
      return network.open({ host: "127.0.0.1", port }, onDatagram);
    },
    until: (settled) => {
      clock.advance(1000);
      return settled;
    },
  };
}

const real = (): World => ({
  open: (onDatagram) => openUdpSocket({ host: "127.0.0.1", port: 0 }, { onDatagram }),
  until: (settled) => settled,
});

type Arrival = { readonly from: Address; readonly bytes: Uint8Array };

/** Opens a socket that collects the datagrams it receives. */
async function mailbox(world: World, opened: Network[]) {
  const arrived: Arrival[] = [];
  let check: () => void = () => {};
  const network = await world.open((from, bytes) => {
    arrived.push({ from, bytes });
    check();
  });
  opened.push(network);
  const count = (wanted: number): Promise<readonly Arrival[]> =>
    world.until(
      new Promise((resolve) => {
        check = () => {
          if (arrived.length >= wanted) resolve(arrived);
        };
        check();
      }),
    );
  return { network, arrived, count };
}

describe.each([
  { name: "UDP on loopback", make: real },
  { name: "the simulated network", make: simulated },
])("$name", ({ make }) => {
  const opened: Network[] = [];
  afterEach(() => {
    for (const network of opened.splice(0)) network.close();
  });

  test("a datagram arrives unchanged, with the sender's address", async () => {
    const world = make();
    const [one, two] = [await mailbox(world, opened), await mailbox(world, opened)];
    const bytes = new Uint8Array([1, 2, 3, 0, 255]);
    one.network.send([{ to: two.network.address, bytes }]);
    const [arrival] = await two.count(1);
    expect(arrival).toEqual({ from: one.network.address, bytes });
  });

  test("datagrams up to the maximum size arrive; a larger one is dropped without an error", async () => {
    const world = make();
    const [one, two] = [await mailbox(world, opened), await mailbox(world, opened)];
    const to = two.network.address;
    const sizes = [65_508, 65_507, 1];
    one.network.send(sizes.map((size) => ({ to, bytes: new Uint8Array(size).fill(7) })));
    const arrivals = await two.count(2);
    expect(arrivals.map(({ bytes }) => bytes.length).sort((a, b) => a - b)).toEqual([1, 65_507]);
  });

  test("later datagrams do not overwrite the bytes of earlier ones", async () => {
    const world = make();
    const [one, two] = [await mailbox(world, opened), await mailbox(world, opened)];
    const to = two.network.address;
    const fills = [1, 2, 3, 4, 5];
    one.network.send(fills.map((fill) => ({ to, bytes: new Uint8Array(100).fill(fill) })));
    const arrivals = await two.count(fills.length);
    for (const { bytes } of arrivals) expect(new Set(bytes).size).toBe(1);
    expect(arrivals.map(({ bytes }) => must(bytes[0], "a first byte")).sort()).toEqual(fills);
  });

  test("the sender may reuse its buffer as soon as send returns", async () => {
    const world = make();
    const [one, two] = [await mailbox(world, opened), await mailbox(world, opened)];
    const bytes = new Uint8Array(10).fill(9);
    one.network.send([{ to: two.network.address, bytes }]);
    bytes.fill(0);
    const [arrival] = await two.count(1);
    expect(arrival?.bytes).toEqual(new Uint8Array(10).fill(9));
  });

  test("sending to a closed socket is not an error and does not affect other datagrams", async () => {
    const world = make();
    const [one, two, closed] = [
      await mailbox(world, opened),
      await mailbox(world, opened),
      await mailbox(world, opened),
    ];
    closed.network.close();
    const bytes = new Uint8Array([1]);
    const toClosed = { to: closed.network.address, bytes };
    const toOpen = { to: two.network.address, bytes };
    one.network.send([toClosed]);
    one.network.send([toOpen]);
    one.network.send([toOpen, toClosed, toClosed, toOpen, toOpen]);
    expect(await two.count(4)).toHaveLength(4);
    expect(closed.arrived).toEqual([]);
  });

  test("a closed socket sends nothing and does not throw", async () => {
    const world = make();
    const [one, two] = [await mailbox(world, opened), await mailbox(world, opened)];
    const to = two.network.address;
    one.network.close();
    one.network.send([{ to, bytes: new Uint8Array([1]) }]);
    const three = await mailbox(world, opened);
    three.network.send([{ to, bytes: new Uint8Array([3]) }]);
    const arrivals = await two.count(1);
    expect(arrivals.map(({ bytes }) => bytes[0])).toEqual([3]);
  });
});
