package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"go.yaml.in/yaml/v4"
)

// decodePacked does all that yaml.Unmarshal does, in a time that is shorter and steadier.
//
// The library looks for duplicates by comparing each key of a mapping with each other one: 50 million times for 10,000
// nodes. It leaves those keys scattered over the heap, so that the comparisons mostly wait for memory. That takes two
// thirds of the time or more, depending on what else uses the processor's caches. So the keys of each section are first
// moved next to each other.
func decodePacked(document []byte, into any) error {
	var root yaml.Node
	if err := yaml.Unmarshal(document, &root); err != nil {
		return err
	}
	for _, sections := range root.Content {
		for _, section := range sections.Content {
			keys := make([]yaml.Node, len(section.Content)/2)
			for i := range keys {
				keys[i] = *section.Content[2*i]
				keys[i].Value = strings.Clone(keys[i].Value)
				section.Content[2*i] = &keys[i]
			}
		}
	}
	return root.Decode(into)
}

// decodingCost runs this program with a flag that makes it call printCost. So each decoding has an empty heap.
func decodingCost(ctx context.Context, flag, file string) (c cost, err error) {
	self, err := os.Executable()
	if err != nil {
		return c, err
	}
	cmd := exec.CommandContext(ctx, self, flag, file)
	cmd.Env, cmd.Stderr = []string{}, os.Stderr // without GOGC and the like
	out, err := cmd.Output()
	if err != nil {
		return c, fmt.Errorf("decode %s: %w", file, err)
	}
	err = json.Unmarshal(out, &c)
	return c, err
}

// printCost writes the cost of decoding a file as JSON. The start of the process and the reading do not count.
func printCost(w io.Writer, file string, decode func([]byte, any) error) error {
	document, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	began, used := time.Now(), ownProcessorTime()
	var v map[string]any
	if err := decode(document, &v); err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(cost{time.Since(began), ownProcessorTime() - used})
}

func ownProcessorTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it fails only for wrong arguments
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
