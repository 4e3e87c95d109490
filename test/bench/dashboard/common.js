// What the scripts of the benchmark share.
import { readFileSync } from "node:fs";

export const viewport = { width: 1440, height: 900 };

/** Returns the bytes that this host has sent and received. */
export function traffic() {
  const count = (name) => Number(readFileSync(`/sys/class/net/${process.env.INTERFACE}/statistics/${name}`, "utf8"));
  return count("rx_bytes") + count("tx_bytes");
}

/** Waits until a page has loaded the views that it asks for after its first paint. Call it before that. */
export async function loadedViews(page) {
  const request = await page.waitForRequest(/\/views\.js$/, { timeout: 180_000 });
  await page.evaluate(async (url) => void await import(url), request.url());
}
