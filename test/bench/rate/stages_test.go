package main

import (
	"bytes"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/pprof/profile"
)

func TestStagesOfAStack(t *testing.T) {
	const (
		ours   = "github.com/samara-hpc/samara/"
		decode = "github.com/anacrolix/torrent/peer_protocol.(*Decoder).Decode"
		writer = library + "(*peerConnMsgWriter).run"
		hasher = library + "(*Torrent).finishHash"
		hashed = library + "(*Torrent).pieceHashed"
	)
	for name, tc := range map[string]struct{ stack, want []string }{
		"a read from the socket": {
			[]string{"syscall.read", decode, readLoop + ".func3", readLoop}, []string{connection}},
		"a buffered message": {[]string{"runtime.memmove", decode, readLoop}, []string{clientLock, connection}},
		"a callback of ours": {[]string{ours + "seeder.onRead", readLoop}, []string{clientLock, connection}},
		"a wait for the lock": {
			[]string{"runtime.procyield", library + "(*lockWithDeferreds).Lock", readLoop}, []string{connection}},
		"a write to the file": {
			[]string{"syscall.Pwrite", library + "(*pendingChunkWrite).write", readLoop + ".func2", readLoop},
			[]string{inodeLock, connection}},
		"the choice of requests": {
			[]string{library + "(*PeerConn).initMessageWriter.func1", writer}, []string{clientLock}},
		"a write to the socket":     {[]string{"syscall.write", writer}, nil},
		"the hash of a piece":       {[]string{"crypto/sha1.block", library + "(*Torrent).hashPiece", hasher}, nil},
		"the verdict on a piece":    {[]string{hashed, hasher}, []string{clientLock}},
		"the record of a piece":     {[]string{ours + "seeder.filePiece.MarkComplete", hashed, hasher}, nil},
		"the hash of the image":     {[]string{"io.Copy", ours + "fleet.Blob.Verify"}, []string{wholeHash}},
		"other code of the library": {[]string{library + "(*Torrent).Stats"}, []string{clientLock}},
		"the garbage collector":     {[]string{"runtime.gcBgMarkWorker"}, nil},
	} {
		if got := stagesOf(tc.stack); !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

func TestStageSharesCountInlinedFunctions(t *testing.T) {
	pwrite, loop := &profile.Function{ID: 1, Name: "syscall.Pwrite"}, &profile.Function{ID: 2, Name: readLoop}
	other := &profile.Function{ID: 3, Name: "runtime.mcall"}
	inlined := &profile.Location{ID: 1, Line: []profile.Line{{Function: pwrite}, {Function: loop}}}
	idle := &profile.Location{ID: 2, Line: []profile.Line{{Function: other}}}
	p := profile.Profile{
		SampleType: []*profile.ValueType{{Type: "samples", Unit: "count"}},
		Function:   []*profile.Function{pwrite, loop, other},
		Location:   []*profile.Location{inlined, idle},
		Sample: []*profile.Sample{
			{Location: []*profile.Location{inlined}, Value: []int64{1}},
			{Location: []*profile.Location{idle}, Value: []int64{3}},
		},
	}
	var data bytes.Buffer
	if err := p.Write(&data); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "cpu.pprof")
	if err := os.WriteFile(path, data.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
	samples, err := loadSamples(path)
	want := map[string]float64{clientLock: 0.25, inodeLock: 0.25, connection: 0.25}
	if got := stageShares(samples); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}
