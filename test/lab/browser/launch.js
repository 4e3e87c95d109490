// Starts Chromium for the scripts that package browser runs.
import { chromium } from "playwright-core";

/**
 * Returns a headless Chromium that makes no requests of its own. The caller closes it.
 * Pages of a controller need the option ignoreHTTPSErrors, because Chromium does not know the cluster's CA.
 * @returns {Promise<import("playwright-core").Browser>}
 */
export function launch() {
  return chromium.launch({
    executablePath: "/usr/lib/chromium/chromium", // the wrapper in /usr/bin adds flags for a desktop
    args: [
      "--disable-background-networking",
      "--disable-component-update",
      "--disable-gpu",
      "--disable-quic",
      "--disable-sync",
    ],
  });
}
