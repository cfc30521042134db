package damage

import (
	"bytes"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"

	"github.com/google/renameio/v2"

	"millrace/internal/vfs"
)

// A JSON object has its checksum in a last field. Earlier releases ignore that, and drop it when they
// write the file. Damage to the field's name leaves the rest intact, and unchecked.

const checksumField = `,"crc32":"`

// WriteJSON replaces a file durably by an object, which is not empty, and its checksum.
func WriteJSON(path string, object []byte) error {
	dir := filepath.Dir(path)
	if err := renameio.WriteFile(path, withChecksum(object), 0o600, renameio.WithTempDir(dir)); err != nil {
		return err
	}
	return vfs.OS().SyncDir(dir)
}

func withChecksum(object []byte) []byte {
	fields := bytes.TrimSuffix(bytes.TrimSpace(object), []byte("}"))
	if i := bytes.LastIndex(fields, []byte(checksumField)); i >= 0 {
		fields = fields[:i]
	}
	return fmt.Appendf(slices.Clip(fields), "%s%08x\"}\n", checksumField, crc32.ChecksumIEEE(fields))
}

// CheckJSON checks the content of a file that WriteJSON or an earlier release has written.
func CheckJSON(path string, content []byte) error {
	if !json.Valid(content) || bytes.Contains(content, []byte(checksumField)) && !bytes.Equal(content, withChecksum(content)) {
		return Errorf(path, "it does not match its checksum")
	}
	return nil
}
