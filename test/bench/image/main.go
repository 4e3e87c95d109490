// Command bench-image measures the import of a container image from a registry on this machine: the whole of samara image import,
// beside the least that any import has to do. That is skopeo copy to an archive, which downloads and decompresses the layers, and
// mksquashfs of the same files with the compression of samara. Each import goes to a new controller, which has neither
// blocks nor an initramfs to reuse.
//
// It needs root's rights, for the network namespace that the controller serves in.
//
//	bench-image -samara bin/samara -out out
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/test/bench/harness"
	"github.com/samara-hpc/samara/test/lab"
)

// A result is what is written as JSON. Times are those of the fastest round: other work on this machine can only slow them.
type result struct {
	Files    int64   `json:"files_bytes"` // of the image
	Import   float64 `json:"import_s"`
	Copy     float64 `json:"skopeo_copy_s"`
	Squashfs float64 `json:"mksquashfs_s"`
	Ratio    float64 `json:"import_ratio"` // of the import to the other two together
	Memory   float64 `json:"memory_mib"`   // the most that the command, the controller and its mksquashfs had together

	ImportCPU   float64 `json:"import_cpu_s"`   // of the same three programs
	BaselineCPU float64 `json:"baseline_cpu_s"` // of skopeo and mksquashfs
}

type options struct {
	samara string
	out    string
	rounds int
}

func main() {
	var o options
	flag.StringVar(&o.samara, "samara", "bin/samara", "`file` to measure")
	flag.StringVar(&o.out, "out", "out", "`directory` for bench-image.json, and for all files while it runs: 6 GB")
	flag.IntVar(&o.rounds, "rounds", 3, "`number` of times that each figure is taken")
	flag.Parse()
	harness.Main("bench-image", func(ctx context.Context) error { return run(ctx, o) })
}

func run(ctx context.Context, o options) (err error) {
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(o.out, "bench-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	blobs := filepath.Join(dir, "registry")
	if err := os.Mkdir(blobs, 0o755); err != nil {
		return err
	}
	server := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0)), registry.WithBlobHandler(registry.NewDiskBlobHandler(blobs))))
	defer server.Close()
	b := bench{
		options: o,
		dir:     dir,
		image:   "docker://" + strings.TrimPrefix(server.URL, "http://") + "/bench:1",
	}
	r := result{}
	if r.Files, err = b.push(ctx); err != nil {
		return err
	}
	if err := b.measure(ctx, &r); err != nil {
		return err
	}
	text, err := harness.WriteJSON(filepath.Join(o.out, "bench-image.json"), r)
	fmt.Printf("%s", text)
	return err
}

// A bench is a registry with an image.
type bench struct {
	options
	dir   string
	image string
}

func (b *bench) path(name string) string { return filepath.Join(b.dir, name) }

// A cost is what a program took, in seconds.
type cost struct{ wall, cpu float64 }

// least returns the shortest times of all rounds.
func least(rounds []cost) cost {
	c := rounds[0]
	for _, r := range rounds {
		c = cost{min(c.wall, r.wall), min(c.cpu, r.cpu)}
	}
	return c
}

// measure takes all figures in every round.
func (b *bench) measure(ctx context.Context, r *result) (err error) {
	var imports, copies, squashes []cost
	for range b.rounds {
		took, err := b.run(ctx, "skopeo", "--insecure-policy", "copy", "-q", "--src-tls-verify=false", b.image, "docker-archive:"+b.path("copy")+":bench:1")
		if err != nil {
			return err
		}
		copies = append(copies, took)
		took, err = b.run(ctx, "mksquashfs", b.path("files"), b.path("squashfs"), "-noappend", "-quiet", "-no-progress", "-b", "128K", "-comp", image.Zstd, "-Xcompression-level", strconv.Itoa(image.DefaultLevel))
		if err != nil {
			return err
		}
		squashes = append(squashes, took)
		if err := errors.Join(os.Remove(b.path("copy")), os.Remove(b.path("squashfs"))); err != nil {
			return err
		}
		if err := harness.WithController(ctx, b.samara, b.dir, func(cluster *lab.Cluster, _ string) (err error) {
			took, err = b.importImage(ctx, cluster.Controllers[0], r)
			return err
		}); err != nil {
			return err
		}
		imports = append(imports, took)
	}
	imported, copied, squashed := least(imports), least(copies), least(squashes)
	r.Import, r.Copy, r.Squashfs = imported.wall, copied.wall, squashed.wall
	r.Ratio = r.Import / (r.Copy + r.Squashfs)
	r.ImportCPU, r.BaselineCPU = imported.cpu, copied.cpu+squashed.cpu
	return nil
}

// run returns what a command takes.
func (b *bench) run(ctx context.Context, args ...string) (cost, error) {
	began := time.Now()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return cost{}, fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, out)
	}
	return cost{time.Since(began).Seconds(), processorSeconds(cmd)}, nil
}

// processorSeconds returns the processor time of a command that has ended.
func processorSeconds(cmd *exec.Cmd) float64 {
	return (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
}
