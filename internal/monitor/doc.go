// Package monitor has what tells an administrator about the cluster. Its View joins the state with all that a
// controller has observed, and runs the loop that finds problems.
//
// problem turns facts into problems, each with a code and a fix. explain describes the next boot of one node. events
// records what happened, offenders ranks machines by those events, and notify sends problems to webhooks. serverprobe
// asks name servers and time servers whether they answer. doctor checks the machine of a controller. redact removes
// secrets from a support bundle, and runtimeprofile records its profiles. Code that gathers facts about nodes belongs
// in node.
package monitor
