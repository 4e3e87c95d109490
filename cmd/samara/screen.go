package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// A section is a paragraph of a screen. Where lines are scarce, it loses its last ones.
type section struct {
	name  string // in the line that names what is left out
	text  string
	rank  int // sections with a lower one get their lines first
	least int // lines that it gets before any section gets more
}

func (s section) lines() []string {
	if s.text == "" {
		return nil
	}
	return strings.Split(strings.Trim(s.text, "\n"), "\n")
}

// joinSections returns sections whole, as paragraphs.
func joinSections(sections []section) string {
	return joinParagraphs(mapSlice(sections, func(s section) string { return s.text })...)
}

// fitSections returns the lines of a screen. If the sections need more than it has, the last line names what is left
// out.
func fitSections(sections []section, columns, height int) []string {
	lines := section{text: joinSections(sections)}.lines()
	if len(lines) > height {
		lines = shortenSections(sections, height)
	}
	return mapSlice(lines, func(line string) string { return truncate(printable(line), columns) })
}

// shortenSections returns at most height lines, without empty ones between the sections.
func shortenSections(sections []section, height int) []string {
	all := mapSlice(sections, section.lines)
	if lines := slices.Concat(all...); len(lines) <= height {
		return lines
	}
	byRank := make([]int, len(sections))
	for i := range byRank {
		byRank[i] = i
	}
	slices.SortStableFunc(byRank, func(a, b int) int { return cmp.Compare(sections[a].rank, sections[b].rank) })
	room, shown := height-1, make([]int, len(sections))
	for _, i := range byRank {
		shown[i] = min(room, len(all[i]), sections[i].least)
		room -= shown[i]
	}
	var leftOut []string
	for _, i := range byRank {
		more := min(room, len(all[i])-shown[i])
		shown[i], room = shown[i]+more, room-more
		if n := len(all[i]) - shown[i]; n > 0 {
			leftOut = append(leftOut, fmt.Sprintf("%s of %s", count(n, "line"), sections[i].name))
		}
		all[i] = all[i][:shown[i]]
	}
	return append(slices.Concat(all...), "not shown: "+strings.Join(leftOut, ", "))
}

// Control sequences of ECMA-48 and of xterm.
const (
	enterScreen = "\x1b[?1049h" // the alternate screen, which has no scrollback
	leaveScreen = "\x1b[?1049l"
	cursorHome  = "\x1b[H"
	eraseLine   = "\x1b[K"
	wrapOff     = "\x1b[?7l"
	wrapOn      = "\x1b[?7h"
)

// A screen shows sections on a whole terminal. Its methods are safe for concurrent use.
type screen struct {
	out  io.Writer
	size func() (columns, lines int)

	mu       sync.Mutex
	sections []section // nil until the first are shown
	warning  string    // above them
}

// show replaces what is on the screen.
func (s *screen) show(sections []section) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sections == nil {
		if _, err := io.WriteString(s.out, enterScreen); err != nil {
			return err
		}
	}
	s.sections, s.warning = sections, ""
	return s.draw()
}

// warn puts a line above the sections, until the next ones are shown.
func (s *screen) warn(line string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.warning = line
	return s.draw()
}

// draw writes every line of the terminal. The caller holds s.mu.
func (s *screen) draw() error {
	if s.sections == nil {
		return nil
	}
	columns, height := s.size()
	warning := section{name: "the warning", text: s.warning, least: 1}
	lines := make([]string, height)
	copy(lines, fitSections(append([]section{warning}, s.sections...), columns, height))
	// Without wrapping, the screen stays whole if it has just shrunk, or has other widths for some characters.
	_, err := io.WriteString(s.out, wrapOff+cursorHome+eraseLine+strings.Join(lines, "\r\n"+eraseLine)+wrapOn)
	return err
}

// followSize draws the screen again whenever the terminal is resized or the process continues, until ctx ends.
func (s *screen) followSize(ctx context.Context) {
	changed := make(chan os.Signal, 1)
	signal.Notify(changed, syscall.SIGWINCH, syscall.SIGCONT)
	defer signal.Stop(changed)
	for {
		select {
		case <-changed:
			s.mu.Lock()
			_ = s.draw() // the next update returns the error
			s.mu.Unlock()
		case <-ctx.Done():
			return
		}
	}
}

// close restores the terminal, and prints the last sections below what it showed before.
func (s *screen) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sections == nil {
		return
	}
	columns, height := s.size()
	const after = 2 // lines for the reason of the exit, and the prompt
	lines := fitSections(s.sections, columns, max(1, height-after))
	_, _ = io.WriteString(s.out, leaveScreen+strings.Join(lines, "\n")+"\n") // the terminal may be gone
	s.sections = nil
}
