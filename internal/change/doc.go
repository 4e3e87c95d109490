// Package change has what happens to a change of the cluster before and after it is in the log.
//
// patch turns a command line's selection and values into an edit. precheck lists the checks that run before an edit is
// proposed, with rules and diskcheck behind it. difference describes what has changed. rollout brings a change to
// running nodes in waves, and carries out all other operations on them. repair decides which nodes get such an
// operation by themselves, and powerplan previews a power action. ownership keeps documents from undoing what Samara
// wrote, revert undoes one change, and offline checks documents without a cluster. hostkeys decides when the
// rotation of the nodes' SSH host keys may take its next step, and nodesecrets has the rules for the secrets of nodes.
package change
