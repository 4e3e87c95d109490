package overlay

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config/nodetime"
)

// NotApplied is the Level of a node whose files keep a setting of the cluster from taking effect. The status lists it,
// but no change is refused for it.
const NotApplied Level = "not-applied"

// TimeServers returns the servers of the tags ntp_server and ntp_servers. Without these, it returns the controllers if
// the cluster has controller_time.
func (d *root) TimeServers() ([]string, error) {
	tags := d.reads(inTags).Tags
	d.reads(inCluster)
	var on fleet.Network
	if d.site.State.ControllerTime() { // otherwise nodes with the same tags share the result
		on = d.network()
	}
	servers, faults := nodetime.ServersOf(d.site.State, tags, on, d.site.reach)
	return servers, faults.Err()
}

// A timeService is a program that sets a node's clock.
type timeService struct {
	overlay string
	sign    string // an image with this file has the service
	config  string // the file with its servers
}

const timesyncdConfig = "/etc/systemd/timesyncd.conf.d/samara.conf"

// timeServices has chrony first, which stops systemd-timesyncd if an image has both.
var timeServices = [...]timeService{
	{"chrony", nodetime.ChronyFiles[0], nodetime.ChronyFiles[0]},
	{"chrony", nodetime.ChronyFiles[1], nodetime.ChronyFiles[1]},
	{"systemd.timesyncd", "/usr/lib/systemd/system/systemd-timesyncd.service", timesyncdConfig},
	{"systemd.timesyncd", "/lib/systemd/system/systemd-timesyncd.service", timesyncdConfig},
}

// checkControllerTime returns why a node does not take its time from the controllers although the cluster has
// controller_time and the node no servers of its own. Its templates render. The error is a *MissingFile.
func (r *Renderer) checkControllerTime(n fleet.Node, of *root, uses []overlayUse) ([]*Failure, error) {
	if !r.site.State.ControllerTime() || nodetime.HasOwnServers(n.Tags) || of.image.IsZero() {
		return nil, nil
	}
	f := &Failure{Node: n.Name, Overlay: timeServices[0].overlay, Level: NotApplied}
	reason, err := r.withoutControllerTime(of, uses, f)
	switch {
	case errors.As(err, new(*MissingFile)):
		return nil, err
	case err != nil:
		f.Reason, f.Unavailable = "controller_time cannot be checked: "+err.Error(), true
	case reason == "":
		return nil, nil
	default:
		f.Reason = "controller_time is not applied: " + reason
	}
	return []*Failure{f}, nil
}

// withoutControllerTime returns the reason, or "". It sets the overlay of f.
func (r *Renderer) withoutControllerTime(of *root, uses []overlayUse, f *Failure) (string, error) {
	service, err := timeServiceOf(of)
	if err != nil || service.overlay == "" {
		return "the image " + of.image.Name + " has neither chrony nor systemd-timesyncd; install one in it", err
	}
	f.Overlay = service.overlay
	config, err := r.finalFile(of, uses, service)
	switch {
	case err != nil || r.site.namesController(config.Content):
		return "", err
	case config.Overlay != "":
		return fmt.Sprintf("%s of overlay %s names no controller; delete that file, or use .TimeServers in its template",
			service.config, config.Overlay), nil
	case !slices.ContainsFunc(uses, func(u overlayUse) bool { return u.name == service.overlay }):
		return fmt.Sprintf("the overlay is switched off; remove ~%s from the list of overlays", service.overlay), nil
	case r.site.State.OverlayVersion() == 1:
		return "overlay version 1 does not have it; run samara overlay upgrade", nil
	}
	return fmt.Sprintf("the site's version of the overlay writes no %s; use .TimeServers in its template",
		service.config), nil
}

// timeServiceOf returns the service of a node's image, or the zero value.
func timeServiceOf(of *root) (timeService, error) {
	for _, s := range timeServices {
		if content, err := of.imageFile(s.sign); err != nil || len(content) > 0 {
			return s, err
		}
	}
	return timeService{}, nil
}

// finalFile returns the configuration that a node gets for a service, with its content; the zero value if it gets none.
func (r *Renderer) finalFile(of *root, uses []overlayUse, s timeService) (fleet.NodeFile, error) {
	for _, use := range slices.Backward(uses) {
		o, exists := r.overlay(use.name)
		if _, ofSite := r.site.State.Overlay(use.name); !exists || !ofSite && use.name != s.overlay {
			continue
		}
		files, err := r.files(o, of)
		if err != nil {
			return fleet.NodeFile{}, err
		}
		if i := slices.IndexFunc(files, func(f fleet.NodeFile) bool { return f.Path == s.config }); i >= 0 {
			f := files[i]
			if f.Overlay = use.name; len(f.Content) == 0 && !f.Digest.IsZero() {
				if stored, _ := o.File(f.Path); stored.Size > 0 {
					f.Content, err = r.content(o, stored)
				}
			}
			return f, err
		}
	}
	return fleet.NodeFile{}, nil
}

// serverLine matches a line of chrony or systemd-timesyncd that names servers.
var serverLine = regexp.MustCompile(`(?mi)^[ \t]*(?:(?:server|pool|peer)[ \t]|NTP[ \t]*=)(.*)`)

// namesController reports whether a configuration has a controller among its time servers.
func (s *Site) namesController(config []byte) bool {
	for _, line := range serverLine.FindAllSubmatch(config, -1) {
		for _, word := range strings.Fields(string(line[1])) {
			name, _, _ := strings.Cut(word, ".")
			a, _ := netip.ParseAddr(word)
			if slices.ContainsFunc(s.cluster.Controllers, func(c fleet.Controller) bool {
				others := slices.Collect(maps.Values(s.Addresses[c.ID]))
				return c.ID == name || c.Address == a || slices.Contains(others, a)
			}) {
				return true
			}
		}
	}
	return false
}
