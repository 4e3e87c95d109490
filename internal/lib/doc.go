// Package lib has the mechanisms that several subjects share and that know nothing of any subject: retries,
// certificates, text, sizes, atomic files, and paths within a root. Each mechanism has exactly one home here.
//
// The agent and the first stage link some of these packages, so they must stay small.
package lib
