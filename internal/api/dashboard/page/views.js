// The views that main.js loads after the first paint, so that the map and the table of nodes do not wait for them.

import { configView } from "./config.js";
import "./editor.js"; // which edit.js asks for when a form opens
import { hardwareView } from "./hardware.js";
import { historyView } from "./history.js";
import { imagesView } from "./images.js";
import { nodeView } from "./node.js";
import { packagesView } from "./packages.js";

export const views = { configView, hardwareView, historyView, imagesView, nodeView, packagesView };
