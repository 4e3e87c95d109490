package migrate

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/hostnames"
)

// Records is the setting of the cluster that has the site's DNS records. In Edited, each record that was added or
// deleted is a field of the cluster, too.
const Records = "dns.records"

// AddRecord adds a DNS record, "NAME TYPE VALUE", to the cluster's settings, and reports whether it did. It does not if
// the cluster has the record. It does not either, with a finding, if the record is invalid, was deleted here, or if the
// cluster has another value for its name and type and the import does not overwrite.
func (e *Editor) AddRecord(at Position, record string) bool {
	cluster, present := fleet.Ref{Kind: fleet.ObjectCluster}, e.before.Services().DNS.Records
	_, err := hostnames.ParseRecord(record)
	switch {
	case slices.Contains(e.records, record):
	case slices.Contains(present, record):
		e.records = append(e.records, record)
	case err != nil:
		e.Reject(at, cluster, Records, err)
	case e.editedSince[cluster][record] || e.editedSince != nil && hasRecordLike(present, record):
		e.Note(Kept, at, cluster, Records, e.system.Name+" has "+record)
	case len(present)+e.addedRecords >= fleet.MaxDNSRecords:
		e.Note(NotTaken, at, cluster, Records, fmt.Sprintf("names beyond the limit of %d records", fleet.MaxDNSRecords))
	default:
		e.records = append(e.records, record)
		e.addedRecords++
		return true
	}
	return false
}

// hasRecordLike reports whether a list has a record that differs from another at most in its last word, the value.
func hasRecordLike(list []string, record string) bool {
	nameAndType := record[:strings.LastIndexByte(record, ' ')+1]
	return nameAndType != "" && slices.ContainsFunc(list, func(r string) bool { return strings.HasPrefix(r, nameAndType) })
}

// settings returns the cluster's settings with the records of the site, and whether any was added.
func (e *Editor) settings() (fleet.ClusterSettings, bool) {
	cluster, _ := e.before.Cluster()
	settings := cluster.Settings()
	if e.addedRecords == 0 {
		return settings, false
	}
	present := settings.DNS.Records
	added := slices.DeleteFunc(slices.Clone(e.records), func(r string) bool { return slices.Contains(present, r) })
	isReplaced := func(r string) bool { return !slices.Contains(e.records, r) && hasRecordLike(added, r) }
	settings.DNS.Records = append(slices.DeleteFunc(slices.Clone(present), isReplaced), added...)
	return settings, true
}

// RecordType returns the type of the DNS record for an address.
func RecordType(a netip.Addr) string {
	if a.Is4() {
		return "A"
	}
	return "AAAA"
}
