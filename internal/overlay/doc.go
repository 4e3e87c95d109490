// Package overlay renders the overlays of nodes into files: those that come with Samara (shipped), with what a site added to them or
// put in their place. Templates use the names and functions of Warewulf. They read a Site and nothing else: the same Site gives the same
// files on every controller.
//
// The packages below it follow these files on their way: overlaydir reads them from a directory, overlaydiff compares
// two versions, reconcile writes them on a node, and drift reports what differs there.
package overlay
