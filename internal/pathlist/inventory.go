package pathlist

import (
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

var bucketName = regexp.MustCompile(`^[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]$`)

// isInventory reports whether rows begin with one bucket and a key, as the data files of an
// S3 Inventory and the manifests of S3 Batch Operations do.
func isInventory(rows []row, o Options) bool {
	first, columns := rows[0], o.Columns
	switch {
	case o.HasBase, len(columns) == 1 && position(columns[0]) == 1 && slices.ContainsFunc(rows, func(r row) bool { return o.exists(r.cell(1)) }):
		return false // the first column is a label
	case len(columns) > 1, len(columns) == 1 && position(columns[0]) != 1 && !sameName(columns[0], "Key"):
		return false
	case len(rows) == 1 && slices.ContainsFunc(first.cells, namesPaths): // a header alone
		return false
	}
	return bucketName.MatchString(first.cell(0)) && !mostly(rows, func(r row) bool { return slices.ContainsFunc(r.cells, isLocation) }) &&
		mostly(rows, func(r row) bool { return r.cell(0) == first.cell(0) && r.cell(1) != "" })
}

// inventoryLayout returns the layout of a data file that comes without its manifest.json. With
// versions, the key is followed by VersionId, IsLatest and IsDeleteMarker. No other two
// fields of an inventory are booleans side by side.
func inventoryLayout(rows []row) layout {
	l := layout{bucket: 0, paths: []int{1}, latest: -1, marker: -1, encoded: true}
	boolean := func(s string) bool { return strings.EqualFold(s, "true") || strings.EqualFold(s, "false") }
	if boolean(rows[0].cell(3)) && boolean(rows[0].cell(4)) {
		l.latest, l.marker = 3, 4
	}
	return l
}

// manifest is the manifest.json of an S3 Inventory.
type manifest struct {
	Destination string `json:"destinationBucket"` // an ARN
	Format      string `json:"fileFormat"`
	Schema      string `json:"fileSchema"`
	Files       []struct {
		Key string `json:"key"`
	} `json:"files"`
}

func isManifest(t *text) bool {
	return slices.ContainsFunc(t.ahead, func(l numbered) bool { return strings.Contains(l.line, `"destinationBucket"`) })
}

// readManifest reads all data files of an S3 Inventory.
func readManifest(t *text, o Options, emit func(Line) error) error {
	var whole []byte
	for t.next() {
		if whole = append(whole, t.line...); len(whole) > maxRow {
			return fmt.Errorf("this manifest.json has more than %d bytes: load its data files in parts", maxRow)
		}
	}
	if t.err != nil {
		return t.err
	}
	var m manifest
	if err := json.Unmarshal(whole, &m); err != nil {
		return fmt.Errorf("it is no manifest.json of an S3 Inventory: %w", err)
	}
	if !strings.EqualFold(m.Format, "CSV") {
		return fmt.Errorf("this S3 Inventory has the format %.20q: want one in CSV, or its columns bucket and key exported as CSV", m.Format)
	}
	l, err := findLayout(strings.Split(m.Schema, ","), nil, []string{"Key"})
	if err != nil || l.bucket < 0 {
		return errors.New("the fileSchema of this S3 Inventory lacks Bucket or Key")
	}
	l.encoded = true
	bucket := m.Destination[strings.LastIndexByte(m.Destination, ':')+1:]
	for _, f := range m.Files {
		if err := readPart(bucket, f.Key, l, o, emit); err != nil {
			return fmt.Errorf("data file %.200q: %w", path.Base(f.Key), err)
		}
	}
	return nil
}

func readPart(bucket, key string, l layout, o Options, emit func(Line) error) error {
	r, err := o.Open(bucket, key)
	if err != nil {
		return err
	}
	defer r.Close()
	t, err := newText(r)
	if err != nil {
		return err
	}
	return readRows(t, ",", row{}, l, func(line Line) error {
		line.Part = path.Base(key)
		return emit(line)
	})
}
