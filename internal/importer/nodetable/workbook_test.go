package nodetable

import (
	"archive/zip"
	"bytes"
	"compress/flate"
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/xuri/excelize/v2"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/config"
)

const first = "Sheet1"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// book returns a workbook that has the clean table, and a change to it.
func book(t *testing.T, change func(*excelize.File) error) []byte {
	t.Helper()
	f := excelize.NewFile()
	if err := errors.Join(fill(f, first, 1, clean), change(f)); err != nil {
		t.Fatal(err)
	}
	return must(f.WriteToBuffer()).Bytes()
}

func fill(f *excelize.File, sheet string, line int, text string) error {
	_, err := f.NewSheet(sheet)
	for text := range strings.Lines(text) {
		cells := strings.Split(strings.TrimSpace(text), ",")
		err = errors.Join(err, f.SetSheetRow(sheet, fmt.Sprint("A", line), &cells))
		line++
	}
	return err
}

// number sets a cell to a number with a format.
func number(f *excelize.File, cell string, value float64, format string) error {
	style := must(f.NewStyle(&excelize.Style{CustomNumFmt: &format}))
	return errors.Join(f.SetCellValue(first, cell, value), f.SetCellStyle(first, cell, cell, style))
}

func unchanged(*excelize.File) error { return nil }

// repack returns a workbook in which write has written the first sheet.
func repack(data []byte, write func(w *zip.Writer, name, content string) error) []byte {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, f := range must(zip.NewReader(bytes.NewReader(data), int64(len(data)))).File {
		if f.Name == "xl/worksheets/sheet1.xml" {
			must(0, write(w, f.Name, string(must(readPart(f)))))
		} else {
			must(0, w.Copy(f))
		}
	}
	must(0, w.Close())
	return out.Bytes()
}

// withRows returns a workbook with more rows, as XML that excelize does not write.
func withRows(data []byte, rows string) []byte {
	return repack(data, func(w *zip.Writer, name, content string) error {
		_, err := io.WriteString(must(w.Create(name)), strings.Replace(content, "</sheetData>", rows+"</sheetData>", 1))
		return err
	})
}

func parseBook(data []byte, sheet string) (Inventory, error) {
	return ParseTable(config.File{Name: "f", Data: data}, TableOptions{Sheet: sheet})
}

func TestWorkbookGivesTheResultOfTheCleanFile(t *testing.T) {
	plain := book(t, unchanged)
	for about, c := range map[string]struct {
		data           []byte
		sheet, warning string
	}{
		"clean": {plain, "", ""},
		"a merged title, and a margin": {book(t, func(f *excelize.File) error {
			return errors.Join(f.InsertRows(first, 1, 2), f.InsertCols(first, "A", 1),
				f.SetCellValue(first, "B1", "Delivery"), f.MergeCell(first, "B1", "D1"))
		}), "", "f[Sheet1]:1:1: the row is skipped, since it is above the header"},
		"notes in the first sheet": {book(t, func(f *excelize.File) error {
			return errors.Join(fill(f, "Notes", 1, "Name,ACME"), f.MoveSheet("Notes", first))
		}), "", `only "Sheet1" is read`},
		"a hidden sheet": {book(t, func(f *excelize.File) error {
			return errors.Join(fill(f, "Old", 1, head), f.SetSheetVisible("Old", false))
		}), "", `only "Sheet1" is read`},
		"a chosen sheet": {book(t, func(f *excelize.File) error {
			return errors.Join(f.RemoveRow(first, 2), fill(f, "Rack 7", 1, clean))
		}), "rack 7", ""},
		"a hidden row": {book(t, func(f *excelize.File) error { return f.SetRowVisible(first, 3, false) }), "",
			"is read as node n2"},
		"a name made by a format": {book(t, func(f *excelize.File) error { return number(f, "A2", 1, `"n"0`) }), "", ""},
		"formulas with their results": {withRows(book(t, func(f *excelize.File) error { return f.RemoveRow(first, 3) }),
			`<row r="3"><c r="A3" t="str"><f>"n"&amp;2</f><v>n2</v></c>`+
				`<c r="B3" t="inlineStr"><is><t>52:54:00:00:00:02</t></is></c><c t="str"><f>X1</f><v>10.1.0.12</v></c></row>`+
				`<row r="4"><c r="A4" t="str"><f>""</f><v></v></c></row>`), "", ""},
		"a format in the last cell": {withRows(plain, `<row r="1048576"><c r="XFD1048576" s="0"/></row>`), "", ""},
	} {
		got, err := parseBook(c.data, c.sheet)
		if err != nil || format(got.Nodes) != cleanNodes || !warns(got, c.warning) {
			t.Errorf("%s: got %s, error %v, warnings %q; want the warning %q", about, format(got.Nodes), err, got.Warnings,
				c.warning)
		}
	}
}

func TestMergedCellsAndNumberFormats(t *testing.T) {
	got, err := parseBook(book(t, func(f *excelize.File) error {
		return errors.Join(fill(f, first, 1, "name,mac,mtu,rack,S/N\nn1,,,R1\nn2,,"), f.MergeCell(first, "D2", "D3"),
			number(f, "B2", 2590123456, "000000000000"), number(f, "B3", 525400123456, "0.00E+00"),
			number(f, "C2", 9000, "#,##0"), number(f, "E2", 42, "00000"))
	}), "")
	const want = "n1 mac=002590123456 mtu=9000 rack=r1 tags.serial=00042; n2 mac=525400123456 rack=r1"
	if err != nil || format(got.Nodes) != want {
		t.Errorf("got %s, %v; want %s", format(got.Nodes), err, want)
	}
}

func TestFaultyWorkbookNamesCellAndCause(t *testing.T) {
	plain := book(t, unchanged)
	cell := func(name string, value float64, format string) []byte {
		return book(t, func(f *excelize.File) error {
			return errors.Join(f.SetCellValue(first, "D1", "rack"), number(f, name, value, format))
		})
	}
	recalculate := true
	stale := book(t, func(f *excelize.File) error {
		return f.SetCalcProps(&excelize.CalcPropsOptions{FullCalcOnLoad: &recalculate})
	})
	const mac = "f[Sheet1]:2:2: interfaces.default.mac: "
	for about, c := range map[string]struct {
		data        []byte
		sheet, want string
	}{
		"lost zeros":  {cell("B2", 2590123456, "General"), "", mac + `"2590123456" has 10 of 12 digits`},
		"an exponent": {cell("B2", 259012340000, "General"), "", mac + `"259012340000" is stored as a number`},
		"many digits": {cell("D2", 1234567890123456789, "0"), "", "f[Sheet1]:2:4: rack: a spreadsheet took"},
		"a date":      {cell("D2", 45323, "mm-dd-yy"), "", `f[Sheet1]:2:4: rack: a spreadsheet took "02-01-24" for a date`},
		"no result": {book(t, func(f *excelize.File) error {
			return errors.Join(f.SetCellValue(first, "B2", nil), f.SetCellFormula(first, "B2", "X1"))
		}), "", mac + "the file has a formula here, but not its result"},
		"0 for a result": {withRows(stale, `<row r="4"><c r="A4"><f>X1</f><v>0</v></c></row>`), "",
			"f[Sheet1]:4:1: name: the file has a formula here"},
		"two sheets with nodes": {book(t, func(f *excelize.File) error { return fill(f, "Rack 7", 1, clean) }), "",
			`f: several sheets have nodes; add --sheet with one of "Sheet1", "Rack 7"`},
		"no such sheet": {plain, "x", `f: --sheet: it has no sheet "x"; choose one of "Sheet1"`},
		"cut short":     {plain[:len(plain)/2], "", "f: the workbook is damaged"},
		"broken XML":    {withRows(plain, "<row>"), "", "f: the workbook is damaged (invalid XML)"},
		"another archive": {repack(plain, func(*zip.Writer, string, string) error { return nil }), "",
			"f: it is a zip archive, but no .xlsx workbook"},
	} {
		if _, err := parseBook(c.data, c.sheet); !errors.Is(err, fleet.ErrInvalid) ||
			!strings.HasPrefix(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %s…", about, err, c.want)
		}
	}
}

// bomb returns a workbook whose sheet unpacks to 3 GiB, and whose directory gives it a size.
func bomb(plain []byte, size uint64) []byte {
	var block bytes.Buffer
	deflate := must(flate.NewWriter(&block, flate.BestCompression))
	must(deflate.Write(bytes.Repeat([]byte(" "), 1<<20)))
	must(0, deflate.Flush())
	packed := bytes.Repeat(block.Bytes(), 3<<10)
	return repack(plain, func(w *zip.Writer, name, _ string) error {
		_, err := must(w.CreateRaw(&zip.FileHeader{
			Name: name, Method: zip.Deflate, CompressedSize64: uint64(len(packed)), UncompressedSize64: size,
		})).Write(packed)
		return err
	})
}

func TestHugeWorkbookIsRefusedInBoundedMemory(t *testing.T) {
	const memoryCap = 64 << 20 // all that is allocated, whether it is freed or not
	plain := book(t, unchanged)
	for about, c := range map[string]struct {
		data []byte
		want string
	}{
		"a large file":      {append(plain[:len(plain):len(plain)], make([]byte, MaxTableSize)...), "more than 16 MiB"},
		"gigabytes":         {bomb(plain, 3<<30), "unpacks to more than 32 MiB"},
		"a size that lies":  {bomb(plain, 4096), "the workbook is damaged"},
		"the largest lie":   {bomb(plain, maxUnpacked-1<<20), "the workbook is damaged"},
		"a size that wraps": {bomb(plain, 1<<64-1), "unpacks to more than 32 MiB"},
		"the last cell": {withRows(plain, `<row r="1048576"><c r="XFD1048576"><v>1</v></c></row>`),
			"cell XFD1048576 has a value"},
		"millions of cells":   {withRows(plain, "<row>"+strings.Repeat("<c/>", maxMarkup)+"</row>"), "too many cells"},
		"deep nesting":        {withRows(plain, strings.Repeat("<a>", 1<<20)), "too many cells"},
		"a cell of megabytes": {withRows(plain, "<row><c><v>"+strings.Repeat("1", 1<<20)+"</v></c></row>"), "too much text"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := parseBook(c.data, "")
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; err == nil || !strings.Contains(err.Error(), c.want) ||
			used > memoryCap {
			t.Errorf("%s: got %v with %d MiB; want %q with at most %d MiB", about, err, used>>20, c.want, memoryCap>>20)
		}
	}
}
