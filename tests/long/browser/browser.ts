/** Launches Chromium for the browser tests. */
import {
  type BrowserContext,
  type BrowserContextOptions,
  chromium,
  type Page,
} from "playwright-core";
import { lacks } from "../../support/harness/skip.ts";

const executablePath =
  process.env["CHROMIUM"] ?? Bun.which("chromium") ?? Bun.which("google-chrome");

export const lacksChromium = (): boolean => lacks("Chromium on the PATH", executablePath !== null);

/** Only there to abort a test that hangs. No test depends on the speed of the machine. */
const timeoutMs = 120_000;

type Credentials = { readonly username: string; readonly password: string };

export class TestBrowser {
  readonly #context: BrowserContext;
  /** Errors that the pages reported, and requested URLs that do not match `allowed`. */
  readonly problems: string[] = [];
  /** How often the browser has asked for the `credentials` that were passed to `open`. */
  loginPrompts = 0;

  constructor(context: BrowserContext) {
    this.#context = context;
  }

  static async launch(
    options: BrowserContextOptions = {},
    flags: readonly string[] = [],
  ): Promise<TestBrowser> {
    // An emulated GPU would only waste CPU time.
    const browser = await chromium.launch({
      executablePath: executablePath!,
      args: ["--disable-gpu", "--disable-software-rasterizer", ...flags],
    });
    // All pages open as tabs of one window, because each new window starts several processes.
    return new TestBrowser(await browser.newContext(options));
  }

  async open(
    url: string,
    { width = 1280, allowed = /^(file|data):/, credentials = null as Credentials | null } = {},
  ): Promise<Page> {
    const page = await this.#context.newPage();
    await page.setViewportSize({ width, height: 900 });
    page.setDefaultTimeout(timeoutMs);
    page.on("pageerror", (error) => this.problems.push(String(error)));
    page.on("console", (message) => {
      if (message.type() === "error") this.problems.push(message.text());
    });
    page.on("request", (request) => {
      if (!allowed.test(request.url())) this.problems.push(request.url());
    });
    if (credentials !== null) await this.#answerLoginPrompts(page, credentials);
    await page.goto(url);
    return page;
  }

  /** Playwright's `httpCredentials` would answer any number of prompts without reporting them. */
  async #answerLoginPrompts(page: Page, credentials: Credentials): Promise<void> {
    const session = await this.#context.newCDPSession(page);
    session.on("Fetch.requestPaused", ({ requestId }) => {
      // The page may have been closed in the meantime.
      session.send("Fetch.continueRequest", { requestId }).catch(() => {});
    });
    session.on("Fetch.authRequired", ({ requestId }) => {
      this.loginPrompts += 1;
      const authChallengeResponse = { response: "ProvideCredentials", ...credentials } as const;
      void session.send("Fetch.continueWithAuth", { requestId, authChallengeResponse });
    });
    await session.send("Fetch.enable", { handleAuthRequests: true });
  }

  close(): Promise<void> {
    return this.#context.browser()!.close();
  }
}

export const headline = (page: Page, text: RegExp): Promise<void> =>
  page.locator("h1", { hasText: text }).waitFor();

export const button = (page: Page, name: string | RegExp) =>
  page.getByRole("button", { name, exact: true });

/** Clicks "Copy link" in a browser without a clipboard, and returns the link that is shown instead. */
export async function copyLink(page: Page): Promise<string> {
  await page.evaluate("void Object.defineProperty(navigator, 'clipboard', { value: undefined })");
  await button(page, "Copy link").click();
  const link = await page.getByRole("dialog").locator("code").innerText();
  await page.getByRole("dialog").getByRole("button", { name: "Close" }).click();
  return link;
}
