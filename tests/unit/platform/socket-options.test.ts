/** Tests that a socket option counts as supported only if the kernel has really set it. */
import { describe, expect, test } from "bun:test";
import { UdpOffload } from "../../../src/platform/sockets/udp-offload.ts";
import { lacksLinux } from "../../support/harness/skip.ts";

const [segment, ipv4Mtu, ipv6Mtu] = ["17 103", "0 10", "41 23"];

/** Opens the offloads on a kernel that accepts every option, but ignores the one in `ignored`. */
function openOn({ ignored = "", readsIgnoredAs = null, isIpv6 = false }) {
  const values = new Map();
  const offload = UdpOffload.open(
    {
      setsockopt(_, level, name, [value]) {
        values.set(`${level} ${name}`, value);
        return 0;
      },
      getsockopt(_, level, name, target) {
        const option = `${level} ${name}`;
        target[0] =
          option === ignored ? (readsIgnoredAs ?? values.get(option)) : values.get(option);
        return option === ignored && readsIgnoredAs === null ? -1 : 0;
      },
    },
    3,
    { isIpv6 },
  );
  return { offload, values };
}

describe.skipIf(lacksLinux())("a socket", () => {
  test("uses the options that it can read back, and leaves them at their defaults", () => {
    const { offload, values } = openOn({ isIpv6: true });
    expect(offload).toMatchObject({ canSegment: true, canForbidFragments: true });
    expect(Object.fromEntries(values)).toEqual({ [segment]: 0, [ipv4Mtu]: 1, [ipv6Mtu]: 1 });
  });

  describe.each([
    ["cannot be read", null],
    ["is read as 0", 0],
  ])("does not use an option that %s:", (_, readsIgnoredAs) => {
    test.each([
      ["UDP_SEGMENT", segment, false],
      ["IP_MTU_DISCOVER", ipv4Mtu, false],
      ["IPV6_MTU_DISCOVER", ipv6Mtu, true],
    ])("%s", (_, ignored, isIpv6) => {
      expect(openOn({ ignored, readsIgnoredAs, isIpv6 }).offload).toMatchObject({
        canSegment: ignored !== segment,
        canForbidFragments: ignored === segment,
      });
    });
  });
});
