// Package simulation runs a cluster in virtual time, injects faults, and compares what controllers conclude with the
// truth. "make simulate" runs many seeds, and "make simulate SEED=7" repeats one and prints its trace.
//
// # What is real
//
// Each of three or five controllers runs the product's code for observations, probes, node states, problems, events,
// notifications, power actions, rollouts and all other operations, repairs, the records of hardware faults, wipes, the
// drains of a scheduler, and the checks of changes. The simulation calls the same steps as the loops of samara serve
// do. To save time it mostly calls them less often, at intervals that the seed chooses. Entries of the log are encoded,
// decoded and applied by package fleet. In seeds with faults of hardware, each new agent runs a real hwfault.Watch.
//
// # What is a model
//
//   - Time: one scheduler runs everything, one thing at a time. Code that blocks runs as a coroutine. All randomness
//     comes from the seed, so a seed repeats exactly.
//   - Clocks: each controller has a wall clock that may be off or jump, and a monotonic clock that does not.
//   - The network: messages are lost, late or repeated, and partitions separate any hosts.
//   - Raft: one log, elections among those with a quorum, replicas that lag, and outcomes that stay unknown.
//   - The requests by which controllers fetch each other's observations and events, and their heartbeats.
//   - Disks: a killed controller loses up to a second of its observations and events.
//   - At least 20 machines, with firmware, BIOS settings, BMC and agent. They are the truth. Some agents are of an
//     earlier release, and know no probes, withdrawals, burn-ins or firmware updates.
//   - One GPU, one DIMM and one InfiniBand port in each machine: their records in the kernel's log, their serial
//     numbers and the readings of the port. An agent quarantines its node for a fault that counts, if on_fault says so.
//   - Slurm: it starts jobs on nodes that are not drained, loses nodes that do not answer, and has outages and the
//     drains of an administrator. Its power saving is left out. A second scheduler of the same kind stands for
//     Kubernetes, so that nodes can move.
//   - Users, who start jobs by hand on the machines that have neither a scheduler nor a drain command.
//   - An operator, a careless person, and the receiver of a webhook.
//
// Controllers of earlier releases, images, overlays, certificates and the swarm are left out. So are the evictions
// and budgets of Kubernetes.
//
// # The story of a seed
//
// The operator switches the machines on, while faults happen. In three of ten seeds nothing limits operations, and one
// rollout follows. The other seeds choose budgets, an order, a pace, a scheduler, burn-ins and repair. There the
// operator runs several operations at once, and pauses, resumes and aborts some: a rollout, maintenances, reboots, a
// burn-in, power off and on, an update of BIOS settings or firmware, a move to the other scheduler or a wipe, and a
// stop and start of the cluster. Some maintenances and stops begin at a set time, or have a deadline.
//
// In any seed the careless person may give an order, at any moment or right after a node has entered a stage: a plain
// power command, another operation, a skip, a hold, another image or scheduler, a wipe, a rename, a deletion, an apply,
// a revert or a rollback. Faults also aim at nodes in their stages. A restore replaces the log with an earlier state,
// and loses all observations.
//
// Four in ten of the seeds with limits also have faults of hardware, and choose on_fault.
// One GPU fails under load in each boot, so that each repair seems to succeed. Another may fail once,
// a DIMM may have an uncorrected error, a program may cause Xids, one link may go down, and a switch may go down or
// flap. Most of these seeds allow 100 repairs a day, and half of them have few other faults and operations. The
// operator ends a fault that needs a person by a new part or by clearing it, and clears none that must end by itself.
//
// Then the faults end, but dead machines stay dead and wrong clocks stay wrong. Every operation must end, pause, or
// report correctly that it waits for a person or for an operation that does. All controllers must come to agree with
// each other and with the truth. Then the operator repairs everything, and every problem must end, in the events and at
// the webhook. At both times, each ready node that nothing withholds must be back in the scheduler, unless it has not
// booted since it got another name or scheduler. Controllers may differ in the timeline of a node that was deleted or
// renamed, and, with wrong clocks, in the problems that depend on a date. The webhook keeps the kind of death that a
// node had when it was power cycled.
//
// # What holds at all times
//
// A node that reports is not called silent, also by a controller that is cut off. While nothing else is wrong, all
// controllers know of a death within 30 s, and of a power-off or a logged panic at once. An operation gives only true
// reasons and reboots no node twice for one step, and a rollout waits for every sound node.
//
// The checks below look at the machines, when a step is committed or a machine obeys it. A step is in the log before it
// is carried out, so it answers only for what its leader had to know when it proposed it. That is all that operations
// have done, and a fault after 30 s. For a hang, an old agent, or while anything else is wrong, it is a fault after
// five and a half minutes. A node is out of touch if it has had a fault, or a partition has cut it off from a
// controller, in the last 90 s.
//
//   - Budgets: no operation takes a ready node out of service, or stops a running one, beyond a budget. A stop of the
//     cluster needs none. Neither does a node that looks down already, since it is out of touch or has just booted.
//   - Order: a compute node starts only if some storage is ready, storage lacks no more nodes than its budget apart
//     from those in maintenance, and the same operation has no storage left to start. Storage stops only when the
//     compute nodes of its operation are off, unless one has failed and looks down, or somebody has started it again.
//     One whose shutdown hangs while its BMC fails counts as off.
//     A start does not answer for storage that a later step has restarted while it looked down.
//   - Pace: no operation starts a machine while as many as may are between power-on and the end of their init. A boot
//     stops counting after 15 minutes, once it is out of touch, or if its firmware has ignored a request to shut down.
//     One that no operation has ordered counts from the moment that a controller hears of it, while nothing else is
//     wrong. A running node that is to use kexec is free.
//   - Orders: no operation starts a machine that a person has switched off since it began, and no repair or rollback
//     starts any that a person has switched off. A request may be under way for 3 s. A plain command that did not reach
//     the log counts only while nothing else is wrong.
//   - Jobs: no operation that drains ends a job, unless Slurm has given it up, a controller showed the node as dead
//     when the person asked, or a person has ordered its power-off since. A repair or a rollback is also excused on a
//     node without a scheduler that no controller has heard pass its checks. On a node without any drain, a person may
//     have accepted the harm, or the job has begun too late for the evidence: at most 30 s before its stage, and in the
//     last 90 s unless the node is out of touch. Such a node counts as dead if it is out of touch and has last reported
//     no users, and in a repair or a rollback whatever it has reported.
//   - Outages: one begins only while a majority of the clocks is in its time, and pauses only once none can be. No
//     deadline comes early, and no job is ended at one unless a person has asked for that. In the end, Slurm has just
//     the reservations of the outages that are not over.
//   - Firmware: no operation ends a boot while its firmware is being written. Nor does a plain command, while nothing
//     else is wrong.
//   - Claims: each reason for leaving a node out is true, and so is each node that is done. A finished rollout names
//     exactly the nodes that will not boot its target.
//   - Wipes: no disk is erased more than 8 s after its order was canceled or restored, no wipe counts as done that was
//     not, and no repair restarts a node whose wipe is pending.
//   - The revert of a mistyped tag removes that tag and changes nothing else. Only a deletion may be in its way.
//   - After a restore, no operation switches a machine until a person resumes it.
//   - No node returns to Slurm while the leader must know that no storage is ready.
//   - Maintenance: once it is drained, a node gets no job and raises no problem. Without a scheduler, that needs a new
//     agent that is in touch, and has had 90 s since its boot to run its drain command. A stop without a drain does
//     not wait for that, and ends whatever runs. A maintenance that a restore brings back counts from its next drain.
//   - The drain of an administrator stays, if Slurm has shown it. None is lifted while Samara relies on it.
//   - Repair cuts the power of no node that has been ready and within the leader's reach for 90 s, and of none unless
//     Slurm has answered its last request, within a minute. It switches no machine on, restarts none in maintenance,
//     and keeps its limits; a clock that is off by hours voids that of a day, and so does a rename. It restarts nothing
//     while eight nodes or a whole rack are dead. A request to a BMC may be under way for 3 s, and one to an agent for
//     90 s.
//   - Hardware: agents report only parts that have failed, and never a program's error. With the switch off, they act
//     on no fault. They act on that of a link only after the leader has stored it. The leader stores none for a machine
//     with a sound cable while eight others show the same fault, if nothing else has been wrong for three minutes.
//   - A stored fault of a GPU or a DIMM that needs a person ends only with another part, or after a person has cleared
//     a fault of its machine. While any such fault quarantines a machine, no repair begins for it or restarts it, with
//     the same allowance for requests under way. No boot of it gets ready, unless a controller that lags has served it.
//     Repairs begin for one GPU in at most two boots, whatever the clocks and the daily limit. That count begins anew
//     when a person clears a fault, or with a restore. In the end, no fault is open and no node is quarantined for one.
//   - A stop or start of the cluster takes no step after all controllers were off, until it is resumed. It does not
//     pause while a chain of heartbeats links its leader to the controller that took the command, unless controllers
//     came or went in the 4 s before that command, or one that was cut off, and is older or about as old, has joined
//     since.
package simulation
