package main

import (
	"fmt"
	"math"
	"strings"
)

// A panel is a diagram with two axes.
type panel struct {
	b                  *strings.Builder
	left, top          float64
	wide, high         float64
	fromX, toX         float64
	fromY, toY         float64
	logarithmic        bool // both axes
	title, xName, what string
}

var colours = [...]string{"#1b6ca8", "#d1495b", "#3a7d44", "#edae49"}

// draw draws the progress of swarms that start at once, and the time by number of nodes.
func draw(runs []largeRun) string {
	var b strings.Builder
	b.WriteString(`<svg xmlns="http://www.w3.org/2000/svg" width="900" height="360" viewBox="0 0 900 360" ` +
		`font-family="sans-serif" font-size="12">` + "\n")
	b.WriteString(`<rect width="900" height="360" fill="#ffffff"/>` + "\n")
	drawProgress(&b, runs)
	drawTimes(&b, runs)
	b.WriteString("</svg>\n")
	return b.String()
}

// drawProgress draws the received fraction over time.
func drawProgress(b *strings.Builder, runs []largeRun) {
	longest := 0.0
	for _, f := range runs {
		if f.name == atOnce {
			longest = max(longest, f.result.Makespan.Seconds())
		}
	}
	p := panel{b: b, left: 60, top: 40, wide: 350, high: 260, toX: longest, toY: 100,
		title: "All at once", xName: "seconds", what: "% of all bytes"}
	p.frame(steps(longest), []float64{0, 25, 50, 75, 100})
	i := 0
	for _, f := range runs {
		if f.name != atOnce {
			continue
		}
		var points [][2]float64
		for _, c := range f.result.Curve {
			points = append(points, [2]float64{min(longest, c.At.Seconds()), c.Done * 100})
		}
		p.curve(points, colours[i%len(colours)], fmt.Sprintf("%d nodes", f.nodes), i)
		i++
	}
}

// drawTimes draws the time until the last node is complete, the limit and HTTP over the number of nodes.
func drawTimes(b *strings.Builder, runs []largeRun) {
	last := sizes[len(sizes)-1]
	p := panel{b: b, left: 500, top: 40, wide: 350, high: 260, fromX: float64(sizes[0]), toX: float64(last),
		fromY: 0.1, toY: 10_000, logarithmic: true,
		title: "Until the last node is complete", xName: "nodes", what: "seconds"}
	p.frame([]float64{64, 100, 1000, 10_000}, []float64{0.1, 1, 10, 100, 1000, 10_000})
	lines := []struct {
		name string
		of   func(largeRun) (float64, bool)
	}{
		{"HTTP from the controllers", func(f largeRun) (float64, bool) {
			return f.result.HTTP.Seconds(), f.name == atOnce
		}},
		{"Samara, at once", func(f largeRun) (float64, bool) { return f.result.Makespan.Seconds(), f.name == atOnce }},
		{"Samara, 2 % die", func(f largeRun) (float64, bool) { return f.result.Makespan.Seconds(), f.name == failing }},
		{"limit of the links", func(f largeRun) (float64, bool) { return f.result.Limit.Seconds(), f.name == atOnce }},
	}
	for i, l := range lines {
		var points [][2]float64
		for _, f := range runs {
			if y, is := l.of(f); is {
				points = append(points, [2]float64{float64(f.nodes), y})
			}
		}
		p.curve(points, colours[i%len(colours)], l.name, i)
	}
}

// steps returns about five round numbers from 0 to to.
func steps(to float64) []float64 {
	step := math.Pow(10, math.Floor(math.Log10(max(to, 1e-9)/2)))
	for to/step > 6 {
		step *= 2
	}
	var out []float64
	for v := 0.0; v <= to; v += step {
		out = append(out, v)
	}
	return out
}

func (p *panel) x(v float64) float64 { return p.left + p.wide*p.share(v, p.fromX, p.toX) }
func (p *panel) y(v float64) float64 { return p.top + p.high*(1-p.share(v, p.fromY, p.toY)) }

func (p *panel) share(v, from, to float64) float64 {
	if p.logarithmic {
		v, from, to = math.Log(v), math.Log(from), math.Log(to)
	}
	return (v - from) / (to - from)
}

func (p *panel) frame(xs, ys []float64) {
	fmt.Fprintf(p.b, `<text x="%.0f" y="%.0f" font-size="14" font-weight="bold">%s</text>`+"\n",
		p.left, p.top-20, p.title)
	fmt.Fprintf(p.b, `<text x="%.0f" y="%.0f" fill="#555555">%s</text>`+"\n", p.left, p.top-5, p.what)
	for _, v := range xs {
		fmt.Fprintf(p.b, `<path d="M%.1f %.1fV%.1f" stroke="#dddddd"/>`+
			`<text x="%.1f" y="%.1f" text-anchor="middle">%g</text>`+"\n",
			p.x(v), p.top, p.top+p.high, p.x(v), p.top+p.high+16, round(v))
	}
	for _, v := range ys {
		fmt.Fprintf(p.b, `<path d="M%.1f %.1fH%.1f" stroke="#dddddd"/>`+
			`<text x="%.1f" y="%.1f" text-anchor="end">%g</text>`+"\n",
			p.left, p.y(v), p.left+p.wide, p.left-6, p.y(v)+4, round(v))
	}
	fmt.Fprintf(p.b, `<text x="%.0f" y="%.0f" text-anchor="middle" fill="#555555">%s</text>`+"\n",
		p.left+p.wide/2, p.top+p.high+34, p.xName)
}

func round(v float64) float64 { return math.Round(v*1000) / 1000 }

// curve draws a line, and its name as the i-th of the key.
func (p *panel) curve(points [][2]float64, colour, name string, i int) {
	var path strings.Builder
	for k, at := range points {
		fmt.Fprintf(&path, "%c%.1f %.1f", "ML"[min(k, 1)], p.x(at[0]), p.y(at[1]))
	}
	fmt.Fprintf(p.b, `<path d="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", path.String(), colour)
	y := p.top + 16 + 16*float64(i)
	fmt.Fprintf(p.b, `<path d="M%.0f %.0fh18" stroke="%s" stroke-width="3"/><text x="%.0f" y="%.0f">%s</text>`+"\n",
		p.left+10, y-4, colour, p.left+34, y, name)
}
