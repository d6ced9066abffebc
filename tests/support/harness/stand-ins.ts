/**
 * Runs a code snippet in a child process that imitates another operating system, based on that
 * system's documented behavior.
 */
import { join } from "node:path";

/**
 * Setup code for each imitated system. It patches built-in functions before the code under test
 * imports them.
 */
export const standIns = {
  /** Imitates Node.js 22 on Windows with NTFS. */
  windows: `
    pretend("win32");
    wrap(fs, "mkdirSync", (mkdir, path, options) => {
      const made = mkdir(path, options);
      return made && "\\\\\\\\?\\\\" + made;
    });
    const refuseFolder = (isFolder) => isFolder && fail("EPERM");
    wrap(fs, "fsyncSync", (sync, file) => refuseFolder(fs.fstatSync(file).isDirectory()) || sync(file));
    wrap(fs.promises, "open", (open, path, ...rest) =>
      refuseFolder(fs.statSync(path, { throwIfNoEntry: false })?.isDirectory()) || open(path, ...rest));
    // The name of a removed file stays until the file is closed.
    const paths = new Map();
    wrap(fs, "openSync", (open, path, ...rest) => {
      if (!fs.existsSync(path) && [...paths.values()].includes(path)) fail("EPERM");
      const file = open(path, ...rest);
      paths.set(file, path);
      return file;
    });
    wrap(fs, "closeSync", (close, file) => (paths.delete(file), close(file)));`,
  /**
   * Imitates the file locks of macOS. Unix sockets need no patch, because Bun already reports a
   * full queue as a refused connection, as macOS does.
   */
  macos: `
    const { flock } = require("bun:ffi").dlopen("libc.so.6", { flock: { args: ["i32", "i32"], returns: "i32" } }).symbols;
    pretend("darwin");
    wrap(fs, "openSync", (open, path, flags, mode) => {
      // O_SHLOCK and O_EXLOCK are LOCK_SH and LOCK_EX, shifted. O_NONBLOCK is LOCK_NB.
      if (typeof flags !== "number" || (flags & 0x30) === 0) return open(path, flags, mode);
      const file = open(path, "r");
      if (flock(file, (flags >> 4) | (flags & 4)) === 0) return file;
      fs.closeSync(file);
      fail("EAGAIN");
    });`,
  withoutStatx: `
    wrap(fs, "statSync", (stat, ...words) => {
      const found = stat(...words);
      return found && Object.assign(found, { birthtimeNs: found.ctimeNs });
    });`,
  none: "",
};

const tools = `
  const fs = require("node:fs");
  const pretend = (value) => Object.defineProperty(process, "platform", { value });
  const fail = (code) => { throw Object.assign(new Error(code), { code }); };
  const wrap = (owner, name, use) => { const real = owner[name]; owner[name] = (...words) => use(real, ...words); };
  const load = (file) => import(${JSON.stringify(join(import.meta.dir, "../../../src/"))} + file);`;

/**
 * Starts a process that runs `code` on the imitated system. The code can use `fs`, `wrap` and
 * `fail`, and can call `load` to import a file from src.
 */
export const startAs = (system: keyof typeof standIns, folder: string, code: string) =>
  Bun.spawn([process.execPath, "-e", `${tools}${standIns[system]}\n${code}`], {
    cwd: folder,
    stderr: "pipe",
    timeout: 50_000,
  });

/** Runs code like `startAs`, and returns the process's stdout followed by its stderr. */
export async function runAs(...words: Parameters<typeof startAs>): Promise<string> {
  const { stdout, stderr } = startAs(...words);
  return (await Promise.all([stdout.text(), stderr.text()])).join("").trim();
}
