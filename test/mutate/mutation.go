package main

// This file lists the mutations of a source file. It does no I/O.

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"slices"
	"strings"

	"github.com/samara-hpc/samara/internal/lib/phrase"
)

// A mutation replaces the bytes from start to end of a file.
type mutation struct {
	file        string
	line        int
	start, end  int
	replacement string
	change      string // describes it for people
}

func (m mutation) String() string { return fmt.Sprintf("%s:%d: %s", m.file, m.line, m.change) }

func (m mutation) apply(source []byte) []byte {
	return slices.Concat(source[:m.start], []byte(m.replacement), source[m.end:])
}

// swaps has the replacement of each operator.
var swaps = map[token.Token]token.Token{
	token.EQL: token.NEQ, token.NEQ: token.EQL,
	token.LSS: token.LEQ, token.LEQ: token.LSS,
	token.GTR: token.GEQ, token.GEQ: token.GTR,
	token.LAND: token.LOR, token.LOR: token.LAND,
	token.ADD: token.SUB, token.SUB: token.ADD,
	token.MUL: token.QUO, token.QUO: token.MUL,
}

// mutationsOf returns all mutations of the functions in a file, in a fixed order. Some may not compile.
func mutationsOf(file string, source []byte) ([]mutation, error) {
	f := finder{files: token.NewFileSet(), source: source}
	syntax, err := parser.ParseFile(f.files, file, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	for _, d := range syntax.Decls {
		if function, ok := d.(*ast.FuncDecl); ok && function.Body != nil {
			ast.Inspect(function.Body, f.visit)
		}
	}
	return f.found, nil
}

// A finder collects mutations. Code that a mutation drops stays in the file and never runs, so that its variables and
// imports remain in use.
type finder struct {
	files  *token.FileSet
	source []byte
	found  []mutation
}

func (f *finder) visit(n ast.Node) bool {
	switch n := n.(type) {
	case *ast.BinaryExpr:
		f.binary(n)
	case *ast.UnaryExpr:
		if n.Op == token.NOT {
			f.add(n, f.text(n.X), "negate "+f.quote(n))
		}
	case *ast.IfStmt:
		f.condition(n.Cond)
	case *ast.SwitchStmt:
		for _, clause := range n.Body.List {
			if conditions := clause.(*ast.CaseClause).List; n.Tag == nil && len(conditions) == 1 {
				f.condition(conditions[0])
			}
		}
	case *ast.BlockStmt:
		f.statements(n.List)
	case *ast.CaseClause:
		f.statements(n.Body)
	case *ast.CommClause:
		f.statements(n.Body)
	}
	return true
}

func (f *finder) binary(e *ast.BinaryExpr) {
	if to, ok := swaps[e.Op]; ok && !isText(e) {
		// The parentheses keep the grouping where && and || change places.
		swapped := fmt.Sprintf("((%s) %s (%s))", f.text(e.X), to, f.text(e.Y))
		f.add(e, swapped, fmt.Sprintf("use %s for %s before %s", to, e.Op, f.quote(e.Y)))
	}
	neutral, logical := map[token.Token]string{token.LAND: "(true || (%s))", token.LOR: "(false && (%s))"}[e.Op]
	for _, operand := range []ast.Expr{e.X, e.Y} {
		if inner, ok := operand.(*ast.BinaryExpr); logical && (!ok || inner.Op != e.Op) {
			f.add(operand, fmt.Sprintf(neutral, f.text(operand)), "drop the operand "+f.quote(operand))
		}
	}
}

// isText reports whether an expression is a string literal, or a concatenation with one.
func isText(e ast.Expr) bool {
	if sum, ok := e.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return isText(sum.X) || isText(sum.Y)
	}
	literal, ok := e.(*ast.BasicLit)
	return ok && literal.Kind == token.STRING
}

func (f *finder) condition(e ast.Expr) {
	f.add(e, "false && ("+f.text(e)+")", "drop the guard "+f.quote(e))
	switch e := e.(type) { // visit negates these already
	case *ast.UnaryExpr:
		return
	case *ast.BinaryExpr:
		if e.Op == token.EQL || e.Op == token.NEQ {
			return
		}
	}
	f.add(e, "!("+f.text(e)+")", "negate "+f.quote(e))
}

func (f *finder) statements(list []ast.Stmt) {
	for _, s := range list {
		switch s := s.(type) {
		case *ast.AssignStmt:
			if s.Tok == token.DEFINE {
				continue
			}
		case *ast.ExprStmt, *ast.IncDecStmt, *ast.SendStmt, *ast.BranchStmt, *ast.DeferStmt, *ast.GoStmt:
		default:
			continue
		}
		f.add(s, "if false { "+f.text(s)+" }", "remove "+f.quote(s))
	}
}

func (f *finder) add(n ast.Node, replacement, change string) {
	start, end := f.files.Position(n.Pos()), f.files.Position(n.End())
	f.found = append(f.found, mutation{start.Filename, start.Line, start.Offset, end.Offset, replacement, change})
}

func (f *finder) text(n ast.Node) string {
	return string(f.source[f.files.Position(n.Pos()).Offset:f.files.Position(n.End()).Offset])
}

// quote returns the start of a piece of code, in one line.
func (f *finder) quote(n ast.Node) string {
	return "`" + phrase.Shorten(strings.Join(strings.Fields(f.text(n)), " "), 70, "...") + "`"
}
