/** Tests which certificate files a gateway accepts, at startup and when the files change. */
import { afterAll, afterEach, beforeAll, describe, expect, setSystemTime, test } from "bun:test";
import { createPrivateKey } from "node:crypto";
import { copyFileSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import {
  CertificateFollower,
  checkValidity,
  readCertificates,
} from "../../../src/gateway/certificates.ts";
import { type CertificatePaths, createCertificate } from "../../support/harness/certificates.ts";
import { temporaryFolder } from "../../support/harness/real-cluster.ts";
import { lacksProgram } from "../../support/harness/skip.ts";

const dayMs = 86_400_000;

describe.skipIf(lacksProgram("openssl"))("certificate files", () => {
  let folder: string;
  let first: CertificatePaths;
  let second: CertificatePaths;
  const read = (path: string): string => readFileSync(path, "utf8");
  const fileWith = (content: string): string => {
    writeFileSync(join(folder, "other"), content);
    return join(folder, "other");
  };

  beforeAll(() => {
    folder = temporaryFolder();
    [first, second] = [createCertificate(folder, "first"), createCertificate(folder, "second")];
  });
  afterEach(() => setSystemTime());
  afterAll(() => rmSync(folder, { recursive: true }));

  const encryptedKey = (): string =>
    `${createPrivateKey(read(first.key)).export({ type: "pkcs8", format: "pem", cipher: "aes-128-cbc", passphrase: "x" })}`;

  test.each<[string, () => object]>([
    ["was issued for a different key", () => ({ key: second.key })],
    [
      "was issued for a different key",
      () => ({ certificate: fileWith(read(second.certificate) + read(first.certificate)) }),
    ],
    ["contains no certificate", () => ({ certificate: first.key })],
    ["contains no certificate", () => ({ clientCa: fileWith("") })],
    ["contains no valid private key", () => ({ key: first.certificate })],
    [
      "is damaged in certificate 2",
      () => ({
        certificate: fileWith(read(first.certificate) + read(second.certificate).slice(0, 200)),
      }),
    ],
    ["is encrypted", () => ({ key: fileWith(encryptedKey()) })],
    ["the flag is missing", () => ({ key: undefined })],
  ])("are rejected with the reason: %s", (reason, change) => {
    const details = expect.objectContaining({ reason: expect.stringContaining(reason) });
    expect(() => readCertificates({ flag: "etcd", ...first, ...change() })).toThrow(
      expect.objectContaining({ details }),
    );
  });

  test("can be a single file that contains the key and a certificate chain, with Windows line endings", () => {
    const all = [first.key, first.certificate, second.certificate].map(read).join("");
    const path = fileWith(all.replaceAll("\n", "\r\n"));
    expect(readCertificates({ flag: "http", certificate: path, key: path })).not.toBeNull();
  });

  test.each([
    [2, "expired at"],
    [-1, "is not valid before"],
  ])("fail the validity check if the clock is moved by %d days", (days, message) => {
    const files = { flag: "http", ...first } as const;
    setSystemTime(Date.now() + days * dayMs);
    expect(() => checkValidity(readCertificates(files)!, files)).toThrow(message);
  });

  function follow() {
    const files = { flag: "etcd", certificate: join(folder, "c"), key: join(folder, "k") } as const;
    for (const name of ["certificate", "key"] as const) copyFileSync(first[name], files[name]);
    const [used, lines]: [string[], string[]] = [[], []];
    const follower = new CertificateFollower(files, readCertificates(files)!, {
      use: ({ certificate }) => used.push(certificate),
      log: (line) => lines.push(line),
    });
    return { files, follower, used, lines };
  }

  test("are reloaded once both have changed, with a single warning while they do not match", () => {
    const { files, follower, used, lines } = follow();
    follower.refresh();
    copyFileSync(second.key, files.key);
    for (let count = 0; count < 4; count++) follower.refresh();
    expect(lines).toEqual([expect.stringContaining("keeps its previous certificate")]);
    rmSync(files.certificate);
    follower.refresh();
    expect([used, follower.problem]).toEqual([[], null]);
    copyFileSync(second.certificate, files.certificate);
    follower.refresh();
    follower.refresh();
    expect(used).toEqual([read(second.certificate)]);
  });

  test("cause a problem report when the certificate in use expires", () => {
    const { follower } = follow();
    setSystemTime(Date.now() + 2 * dayMs);
    expect(follower.problem).toContain("expired at");
  });

  test("are judged by the new certificate's validity after a reload", () => {
    const { files, follower } = follow();
    const renewed = createCertificate(folder, "renewed", { days: 90 });
    for (const name of ["certificate", "key"] as const) copyFileSync(renewed[name], files[name]);
    follower.refresh();
    const problemAfter = (days) => {
      setSystemTime(Date.now() + days * dayMs);
      return follower.problem;
    };
    expect([2, 90].map(problemAfter)).toEqual([null, expect.stringContaining("expired at")]);
  });
});
