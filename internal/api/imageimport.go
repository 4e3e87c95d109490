package api

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"

	"github.com/samara-hpc/samara/fleet"
	"github.com/samara-hpc/samara/internal/image"
	"github.com/samara-hpc/samara/internal/image/squashfs"
	"github.com/samara-hpc/samara/internal/lib/harm"
)

// ImportImage is the endpoint that makes an image version from a tar stream.
var ImportImage = ProgressEndpoint[ImportRequest, fleet.ImageVersion]{route: "POST /v1/images/{image}/import",
	allow: operators, limit: unlimited,
	query: []Parameter{
		sourceParam, sizeParam, firmwareParam, stageParam, compressionParam, keepParam, whyParam, acceptParam,
		baseParam, seenCurrentParam, seenLatestParam,
	},
	doc: "Make a new version of an image from a tar stream. " +
		"The answer is lines of JSON; the last has the version or an error."}

// An ImportRequest asks for a new version of an image. Its body is a tar.
type ImportRequest struct {
	Name     string    // of the image
	Tar      io.Reader // ends with io.EOF, or with another error if the client goes away
	Source   string    // what the user calls the source
	Size     int64     // of all files in the tar, in bytes; 0 if unknown
	Firmware bool      // put the image's firmware of network cards into the initramfs
	Stage    bool      // keep the present version of the image current
	Author   string    // for the audit record
	Message  string    // for the audit record

	Compression string // of the squashfs; "" for the stored one, or else the best one that the image's kernels read
	Keep        string // is taken for the stored one, and overrides Compression

	Edit    image.Edit
	Accepts harm.Acceptance
}

// RefuseHarms returns an error that wraps fleet.ErrHarm, unless the request accepts all of the harms.
func (i ImportRequest) RefuseHarms(harms ...fleet.Harm) error {
	return (&Request{Accepts: i.Accepts}).refuseHarms(harms...)
}

// The query parameters of an import.
var (
	sourceParam   = textParameter("source", "what the user calls the source of the stream")
	sizeParam     = numberParameter("size", "bytes of all files in the stream, for progress")
	firmwareParam = flagParameter("firmware", "put the image's firmware of network cards into the initramfs")
	stageParam    = flagParameter("stage",
		"keep the present version of the image current, so that no node boots the new one yet")
	compressionParam = textParameter("compression",
		"zstd, gzip or xz; by default that of the latest version, or else the first that the image's kernels read")
	keepParam = textParameter("keep_compression",
		"the compression to keep if the image's kernels read it; it overrides compression, which earlier releases use")
	baseParam = numberParameter("base",
		"the version that the stream is an edit of; if the edit lacks other changes, it is staged and the request fails")
	seenCurrentParam = numberParameter("seen_current", "the current version when the edit began; by default base")
	seenLatestParam  = numberParameter("seen_latest", "the latest version when the edit began; by default base")
)

// decode sets all fields from a request.
func (i *ImportRequest) decode(r *Request) (err error) {
	if !isUpload(r) {
		return fmt.Errorf("%w request: its Content-Type is %q, want %s", fleet.ErrInvalid, r.Header.Get("Content-Type"), tarType)
	}
	*i = ImportRequest{Name: r.PathValue("image"), Tar: r.Body, Source: r.Param(sourceParam), Author: r.Author,
		Message: r.Message(), Accepts: r.Accepts}
	for p, number := range map[Parameter]*int{
		baseParam: &i.Edit.Base, seenCurrentParam: &i.Edit.Current, seenLatestParam: &i.Edit.Latest,
	} {
		if *number, err = strconv.Atoi(cmp.Or(r.Param(p), "0")); err != nil || *number < 0 {
			return fmt.Errorf("%w %s=%.40q: want the number of a version", fleet.ErrInvalid, p.Name, r.Param(p))
		}
	}
	if i.Firmware, err = r.Flag(firmwareParam); err != nil {
		return err
	}
	if i.Stage, err = r.Flag(stageParam); err != nil {
		return err
	}
	i.Keep = r.Param(keepParam)
	if i.Keep == "" {
		i.Compression = r.Param(compressionParam)
	}
	if err := squashfs.CheckCompression(cmp.Or(i.Keep, i.Compression, squashfs.Zstd)); err != nil {
		return fmt.Errorf("%w %w", fleet.ErrInvalid, err)
	}
	i.Size, _ = strconv.ParseInt(r.Param(sizeParam), 10, 64) // for progress only
	return fleet.CheckName("image", i.Name)
}

// An ImageSource is what an image is imported from.
type ImageSource struct {
	Name     string                // for users
	Size     int64                 // of all files, in bytes; for progress
	WriteTar func(io.Writer) error // writes a root filesystem; it may still run when ImportImage has failed
	Firmware bool                  // put the image's firmware of network cards into the initramfs
	Stage    bool                  // keep the present version of the image current

	Compression, Keep string // as in ImportRequest

	Edit image.Edit
}

// uploadChunk is how many bytes of a tar are sent at once. Without a buffer, each header of the tar would cost a system
// call and a context switch on both sides.
const uploadChunk = 512 << 10

// An uploadBody makes net/http send chunks of uploadChunk, where its own buffer has 32 KiB.
type uploadBody struct{ *io.PipeReader }

func (b uploadBody) WriteTo(w io.Writer) (int64, error) {
	return io.CopyBuffer(w, b.PipeReader, make([]byte, uploadChunk))
}

// ImportImage makes a new version of an image and returns it. It calls progress for each line of the answer. When ctx ends,
// the controller cancels the import.
func (c *Client) ImportImage(ctx context.Context, image string, from ImageSource, message string, progress func(Progress)) (made fleet.ImageVersion, err error) {
	if len(c.Addresses()) > 1 {
		// A stream cannot be sent twice: it goes to a controller that has just answered.
		if _, err := c.Status(ctx); err != nil {
			return made, err
		}
	}
	query := params{
		whyParam:         message,
		sourceParam:      from.Name,
		sizeParam:        from.Size,
		firmwareParam:    from.Firmware,
		compressionParam: from.Compression,
		keepParam:        from.Keep,
		stageParam:       from.Stage,
		baseParam:        from.Edit.Base,
		seenCurrentParam: from.Edit.Current,
		seenLatestParam:  from.Edit.Latest,
	}.query()
	r := newRequest(ImportImage, ImportRequest{}, c.withAccepted(endpoint(ImportImage), query), image)
	r.Header = http.Header{"Content-Type": {tarType}}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// The transport waits for a read of the body to return, and one of a source may never. The goroutine that is left in it
	// ends with that read.
	body, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { _ = body.CloseWithError(context.Cause(ctx)) })()
	go func() {
		buffered := bufio.NewWriterSize(w, uploadChunk)
		err := from.WriteTar(buffered)
		if err == nil {
			err = buffered.Flush()
		}
		if err != nil && !errors.Is(err, io.ErrClosedPipe) { // else the controller reads no more, and says why
			cancel(err)
		}
		_ = w.CloseWithError(err)
	}()
	r.Body = uploadBody{body}
	made, err = callWithProgress[fleet.ImageVersion](ctx, c.Client, r, progress)
	if err != nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return made, err
}
