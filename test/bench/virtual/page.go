package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/samara-hpc/samara/test/fakes/virtualswarm"
)

// pageName is the page of the manual that has the tables.
const pageName = "benchmarks.md"

// A section is the generated text between two comments of the page.
type section string

const (
	realTable    section = "real"
	clusterTable section = "cluster"
	costTable    section = "costs"
)

// load returns the page up to the section and after it, both with their marker.
func (s section) load(docs string) (before, after string, err error) {
	path := filepath.Join(docs, pageName)
	page, err := os.ReadFile(path)
	if err != nil {
		return "", "", err
	}
	begin, end := "<!-- make bench-virtual: "+string(s)+" -->\n", "<!-- end of "+string(s)+" -->\n"
	before, rest, _ := strings.Cut(string(page), begin)
	_, after, found := strings.Cut(rest, end)
	if !found {
		return "", "", fmt.Errorf("%s has no place for a table; add the lines %q and %q", path, begin, end)
	}
	return before + begin, end + after, nil
}

// write replaces the section with text, and prints text.
func (s section) write(docs, text string) error {
	before, after, err := s.load(docs)
	if err != nil {
		return err
	}
	fmt.Println(text)
	return os.WriteFile(filepath.Join(docs, pageName), []byte(before+"\n"+text+"\n"+after), 0o644)
}

// imageOf formats the image of a scenario, and its fault.
func imageOf(s virtualswarm.Scenario) string {
	text := fmt.Sprintf("%g GB", float64(s.Size)/1e9)
	switch {
	case s.Size%(1<<30) == 0:
		text = fmt.Sprintf("%d GiB", s.Size>>30)
	case s.Size < 1e9:
		text = fmt.Sprintf("%d MiB", s.Size>>20)
	}
	if s.Fault.Count > 0 {
		text += fmt.Sprintf(", and %d nodes lose power", s.Fault.Count)
	}
	return text
}

func linkOf(s virtualswarm.Scenario) string {
	if s.Link < gigabit {
		return fmt.Sprintf("%.1f MB/s", s.Link/1e6)
	}
	return fmt.Sprintf("%g GbE", s.Link/gigabit)
}

// count formats a number below a million.
func count(n int) string {
	if n < 1000 {
		return fmt.Sprint(n)
	}
	return fmt.Sprintf("%d,%03d", n/1000, n%1000)
}

// span formats seconds with two or three digits.
func span(seconds float64) string {
	switch {
	case seconds < 10:
		return fmt.Sprintf("%.1f s", seconds)
	case seconds < 300:
		return fmt.Sprintf("%.0f s", seconds)
	case seconds < 2*3600:
		return fmt.Sprintf("%.0f min", seconds/60)
	case seconds < 100*3600:
		return fmt.Sprintf("%.1f h", seconds/3600)
	}
	return fmt.Sprintf("%.0f h", seconds/3600)
}
