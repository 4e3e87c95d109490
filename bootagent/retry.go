package bootagent

import (
	"time"

	"github.com/samara-hpc/samara/internal/lib/retry"
)

// The steps of a boot are retried by package step, and package stage1 restarts an agent that died.

// reportBackoff is the delay before a report that no controller received is sent again.
var reportBackoff = retry.Backoff{Base: time.Second, Max: 30 * time.Second}

// renewBackoff is the delay before a failed renewal of the certificate is retried.
var renewBackoff = retry.Backoff{Base: 5 * time.Second, Max: 2 * time.Minute}

// systemctlBackoff is the delay between questions to systemd.
var systemctlBackoff = retry.Backoff{Base: time.Second, Max: 10 * time.Second}

// partsBackoff is the delay before the same parts are sent again.
var partsBackoff = retry.Backoff{Base: 2 * time.Second, Max: 10 * time.Minute}
