package fleet

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Limits on images.
const (
	MaxImageVersions = 100 // of one image, kept at a time
	MaxHolders       = 64  // that a publication may name; some may have left the cluster by now
)

// AddImageVersion adds a version to an image, and creates the image if there is none. Applying the command chooses the version's
// number. The version becomes the current one of its architecture, unless Stage is set and the image has another.
type AddImageVersion struct {
	Image   string       `json:"image"`
	Version ImageVersion `json:"version"`
	Stage   bool         `json:"stage,omitempty"`
	Holders []string     `json:"holders,omitempty"` // IDs of the controllers that have all its blobs

	// OtherArch marks a version that is not for the architecture of Image.Current. It raises the cluster's format to
	// the one in which such a version does not replace that one.
	OtherArch bool `json:"other_arch,omitempty" since:"3"`
}

// Kind implements Command.
func (AddImageVersion) Kind() string { return "image.add" }

func (c AddImageVersion) apply(s State, a entryContext) (State, error) {
	if err := CheckName("image", c.Image); err != nil {
		return s, err
	}
	if err := c.Version.check(); err != nil {
		return s, fmt.Errorf("image %s: %w", c.Image, err)
	}
	if err := s.checkHolders("image "+c.Image, c.Holders); err != nil {
		return s, err
	}
	return s.addVersion(c.Image, c.Version, c.Stage, a)
}

// addVersion adds a valid version to an image, as AddImageVersion describes.
func (s State) addVersion(image string, v ImageVersion, stage bool, a entryContext) (State, error) {
	img, ok := s.Image(image)
	if !ok {
		img = Image{Name: image, Next: 1}
	}
	if len(img.Versions) >= MaxImageVersions {
		return s, fmt.Errorf("%w image %s: it has %d versions; delete some first", ErrInvalid, image, len(img.Versions))
	}
	v.Number = img.Next
	v.Imported = v.Imported.UTC()
	img.Next++
	img.Versions = append(slices.Clone(img.Versions), v)
	current := s.currentSlot(&img, v.Arch)
	was := *current
	if !stage || img.Current == 0 {
		*current = v.Number
	}
	return s.storeImage(img, a, Operation{Action: "add", Name: ImageRef{img.Name, v.Number}.String()}, was), nil
}

// storeImage stores an image that an operation changed. was is the version that was current before.
func (s State) storeImage(img Image, a entryContext, o Operation, was int) State {
	o.Kind = ObjectImage
	if !img.IsCurrent(was) {
		o.Was = was
	}
	img.Revision = a.rev
	if s.Format() >= supersededFormat {
		img.Superseded = img.supersededAfter(was, a.at.UTC())
	}
	s.images = s.images.put([]byte(img.Name), img)
	s.operation = &o
	return s
}

// supersededFormat brought Image.Superseded.
const supersededFormat = 18

// supersededAfter returns Image.Superseded after a change at a time. was is the version that was current before.
func (i Image) supersededAfter(was int, now time.Time) map[int]time.Time {
	times := map[int]time.Time{}
	before, _ := i.Version(was)
	for _, v := range i.Versions {
		current, _ := i.CurrentFor(v.Arch)
		switch since, known := i.Superseded[v.Number]; {
		case v.Number >= current.Number:
		case known:
			times[v.Number] = since
		case v.Arch == before.Arch && v.Number >= was:
			times[v.Number] = now
		}
	}
	if len(times) == 0 {
		return nil
	}
	return times
}

// PromoteImage makes a version the current one for its architecture. An older version takes the image back.
type PromoteImage struct {
	Image   string `json:"image"`
	Version int    `json:"version"`
}

// Kind implements Command.
func (PromoteImage) Kind() string { return "image.promote" }

func (c PromoteImage) apply(s State, a entryContext) (State, error) {
	if c.Version < 1 {
		return s, fmt.Errorf("%w version %d of image %s: want a number from 1", ErrInvalid, c.Version, c.Image)
	}
	ref := ImageRef{c.Image, c.Version}
	img, v, err := s.ImageVersion(ref)
	if err != nil || img.IsCurrent(c.Version) {
		return s, err
	}
	current := s.currentSlot(&img, v.Arch)
	was := *current
	*current = c.Version
	return s.storeImage(img, a, Operation{Action: "promote", Name: ref.String()}, was), nil
}

// SetInitramfs replaces the initramfs of one kernel of a version, after the agent was upgraded.
type SetInitramfs struct {
	Image     string   `json:"image"`
	Version   int      `json:"version"`
	Kernel    string   `json:"kernel,omitempty"` // the release; "" is the default kernel
	Initramfs Blob     `json:"initramfs"`
	Agent     Digest   `json:"agent"`
	Holders   []string `json:"holders,omitempty"` // IDs of the controllers that have Initramfs
}

// Kind implements Command.
func (SetInitramfs) Kind() string { return "image.initramfs" }

func (c SetInitramfs) apply(s State, a entryContext) (State, error) {
	if err := c.Initramfs.check("initramfs"); err != nil {
		return s, err
	}
	img, ok := s.Image(c.Image)
	if !ok {
		return s, fmt.Errorf("image %q: %w", c.Image, ErrNotFound)
	}
	at := slices.IndexFunc(img.Versions, func(v ImageVersion) bool { return v.Number == c.Version })
	if at < 0 {
		return s, fmt.Errorf("image %q: version %d: %w", c.Image, c.Version, ErrNotFound)
	}
	if err := s.checkHolders("initramfs of image "+c.Image, c.Holders); err != nil {
		return s, err
	}
	img.Versions = slices.Clone(img.Versions)
	v := &img.Versions[at]
	if c.Kernel == "" {
		v.Initramfs, v.Agent = c.Initramfs, c.Agent
	} else {
		v.Kernels = slices.Clone(v.Kernels)
		other := slices.IndexFunc(v.Kernels, func(k Kernel) bool { return k.Name == c.Kernel })
		if other < 0 {
			return s, fmt.Errorf("image %q: version %d: kernel %s: %w", c.Image, c.Version, c.Kernel, ErrNotFound)
		}
		v.Kernels[other].Initramfs, v.Kernels[other].Agent = c.Initramfs, c.Agent
	}
	img.Revision = a.rev
	s.images = s.images.put([]byte(img.Name), img)
	return s, nil
}

// checkHolders requires that a majority of the controllers has the blobs, so that they are as durable as the state.
func (s State) checkHolders(what string, holders []string) error {
	if len(holders) > MaxHolders {
		return fmt.Errorf("%w publication of %s: %d holders, at most %d", ErrInvalid, what, len(holders), MaxHolders)
	}
	held, all := 0, s.cluster.Controllers
	for _, ctl := range all {
		if slices.Contains(holders, ctl.ID) {
			held++
		}
	}
	if held <= len(all)/2 {
		return fmt.Errorf("%w publication of %s: %d of %d controllers hold its blobs, %d must; samara controller list shows which are away", ErrInvalid, what, held, len(all), len(all)/2+1)
	}
	return nil
}

// DeleteImage removes an image, or one version of it if Version is not 0. Without Force it is refused while a node boots what is
// removed, and for the current version: then the image keeps one. With Force the newest version that is left becomes the current
// one, and the image is removed with its last version; nodes whose version is gone do not boot until they get another one.
type DeleteImage struct {
	Image   string `json:"image"`
	Version int    `json:"version,omitempty"`
	Force   bool   `json:"force,omitempty"`
}

// Kind implements Command.
func (DeleteImage) Kind() string { return "image.delete" }

func (c DeleteImage) apply(s State, a entryContext) (State, error) {
	ref := ImageRef{c.Image, c.Version}
	img, gone, err := s.ImageVersion(ref)
	if err != nil {
		return s, err
	}
	left := slices.DeleteFunc(slices.Clone(img.Versions), func(v ImageVersion) bool { return c.Version == 0 || v.Number == c.Version })
	if !c.Force {
		if err := s.checkImageUnused(ref, left); err != nil {
			return s, err
		}
	}
	s = s.endPrefetchesOf(ref)
	o := Operation{Action: "delete", Name: ref.String()}
	if len(left) == 0 {
		o.Kind = ObjectImage
		s.images = s.images.drop([]byte(c.Image))
		s.operation = &o
		return s, nil
	}
	current := s.currentSlot(&img, gone.Arch)
	was := *current
	img.Versions = left
	if was == c.Version {
		*current = s.successor(gone, left)
	}
	if img.Current == 0 { // only the other architecture is left
		img.Current, img.OtherCurrent = cmp.Or(img.OtherCurrent, left[len(left)-1].Number), 0
	}
	return s.storeImage(img, a, o, was), nil
}

// checkImageUnused reports what uses an image version, or the whole image if ref has none. left are the versions that would be left.
func (s State) checkImageUnused(ref ImageRef, left []ImageVersion) error {
	img, gone, _ := s.ImageVersion(ref)
	current, successor := img.IsCurrent(ref.Version), s.successor(gone, left)
	fix := "to give them another image: samara node set NODES --image IMAGE"
	if current && successor != 0 {
		fix = fmt.Sprintf("to make another version current: samara image promote %s:%d", ref.Name, successor)
	}
	if nodes := s.NodesBooting(ref); len(nodes) > 0 {
		who := NodeRange(nodes)
		if ref.Version != 0 && img.OtherCurrent != 0 {
			who = "any " + gone.Arch + " machines among " + who
		}
		return fmt.Errorf("image %s: %w by %s, which boot it next; %s; or add --force", ref, ErrInUse, who, fix)
	}
	uses := func(used ImageRef) bool {
		return used.Name == ref.Name && (len(left) == 0 || used.Version == ref.Version)
	}
	for r := range s.Rollouts() {
		if !r.State.Ended() && (uses(r.Image) || uses(r.Rollback.Image)) {
			return fmt.Errorf("image %s: %w by rollout %s; samara rollout abort %s", ref, ErrInUse, r.Name, r.Name)
		}
	}
	if nodes := s.nodesWhere(func(n Node) bool { return uses(n.Image) }); len(nodes) > 0 {
		return fmt.Errorf("image %s: %w by %s", ref, ErrInUse, NodeRange(nodes))
	}
	var profiles []string
	for p := range s.Profiles() {
		if uses(p.Image) {
			profiles = append(profiles, p.Name)
		}
	}
	switch {
	case len(profiles) > 0:
		return fmt.Errorf("image %s: %w by %s; to give it another image: samara profile set NAME --image IMAGE; or add --force", ref, ErrInUse, describeNames("profile", profiles))
	case current && len(left) > 0 && successor == 0:
		return fmt.Errorf("image %s: %w: it is the only version for %s; add --force to delete it", ref, ErrInUse, gone.Arch)
	case current && len(left) > 0:
		return fmt.Errorf("image %s: %w: it is the current version; %s; or add --force", ref, ErrInUse, fix)
	case current:
		return fmt.Errorf("image %s: %w: it is the only version; to delete the image: samara image delete %s", ref, ErrInUse, ref.Name)
	}
	return nil
}

// NodesBooting returns the names of the nodes whose next boot uses an image version, or any version if ref has none.
// Of an image for two architectures, a node without the setting arch may boot either.
func (s State) NodesBooting(ref ImageRef) []string {
	img, v, err := s.ImageVersion(ref)
	if err != nil {
		return nil
	}
	var names []string
	for n := range s.ResolveAll() {
		fits := n.Arch == "" || n.Arch == v.Arch
		if ref.Version == 0 && n.Image.Name == ref.Name || ref.Version != 0 && fits && img.mayBoot(n.Image, ref.Version) {
			names = append(names, n.Name)
		}
	}
	return names
}

// numbers formats the versions of i for a message.
func (i Image) numbers() string {
	out := make([]string, len(i.Versions))
	for at, v := range i.Versions {
		out[at] = strconv.Itoa(v.Number)
	}
	return strings.Join(out, ", ")
}

// nodesWhere returns the names of the nodes for which keep is true, in order.
func (s State) nodesWhere(keep func(Node) bool) []string {
	var names []string
	for n := range s.Nodes() {
		if keep(n) {
			names = append(names, n.Name)
		}
	}
	return names
}
