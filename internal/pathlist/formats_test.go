package pathlist

import (
	"bytes"
	"compress/gzip"
	"io"
	"io/fs"
	"strings"
	"testing"
	"unicode/utf16"
)

// sample is a list, its --column, and what is read. After "ends: " the start of the error is enough.
type sample struct{ list, columns, want string }

const (
	day      = "2026-01-02 03:04:05"
	unclear  = "ends: it is not clear which column"
	versions = `"bkt","old","v1","false","false"` + "\n" + `"bkt","gone","v2","true","true"` + "\n" + `"bkt","new","v3","true","false"` + "\n"
)

func manifestOf(format, schema, key string) string {
	return "{\n \"sourceBucket\": \"bkt\",\n \"destinationBucket\": \"arn:aws:s3:::reports\",\n \"fileFormat\": \"" + format +
		"\",\n \"fileSchema\": \"" + schema + "\",\n \"files\": [{\"key\": \"x/data/" + key + "\"}]\n}\n"
}

func samples() []sample {
	return []sample{
		// Plain lists, whatever their names look like.
		{"/a,b\n/c,d\n", "", "1 /a,b|2 /c,d|"},
		{"s3://b/k;1\ns3://b/k;2\n", "", "1 s3://b/k;1|2 s3://b/k;2|"},
		{"here,path\nx,y\n", "", "1 here,path|2 x,y|"},
		{"a.jpg\nb,c.jpg\nd.jpg\n", "", "1 a.jpg|2 b,c.jpg|3 d.jpg|"},
		{"My files, March\n/a\n/b\n", "", "1 My files, March|2 /a|3 /b|"},
		{"paths\n/d/y=1,m=1/a\n/d/y=1,m=2/b\n", "", "1 paths|2 /d/y=1,m=1/a|3 /d/y=1,m=2/b|"},
		{"My files, March\n/d/a,v2/a\n/d/a,v2/b\n", "", "1 My files, March|2 /d/a,v2/a|3 /d/a,v2/b|"},
		{"Files,March\n/d/a,v2/a\n/d/a,v2/b\n", "", "1 Files,March|2 /d/a,v2/a|3 /d/a,v2/b|"},
		{"Files\n'/a,1'\n'/b,2'\n", "", "1 Files|2 /a,1|3 /b,2|"},
		{"gone,file\nhere,path\n", "", "1 gone,file|2 here,path|"},
		{"Makefile\nb\n", "", "1 Makefile|2 b|"},
		{"a\nb\nfile\nc\n", "", "1 a|2 b|3 file|4 c|"},
		{"file\nb\n", "", "1 heading file|2 b|"},
		{"/a 1\n/b 2\n", "", "1 /a 1|2 /b 2|"},

		// Tables.
		{"path,label\n/a,cat\n\n,\n\"/b, \"\"c\"\"\",dog\n", "", `2 /a|5 /b, "c"|`},
		{"id;image;score\n1;/a;0,5\n2; /b ;1,5\n", "", "2 /a|3 /b|"},
		{"text\tFile Name\n\"Hi\" she said\ta\n5\" disk, old\tb\n", "", "2 a|3 b|"},
		{"sep=;\nExport;;\n\nid;path;note\n1;a;\"two\nlines\"\n2;b;\nid;path;note\n3;;\n", "", "5 a|7 b|9 is bad|"},
		{",path\n0,a\n", "", "2 a|"},
		{"path\n/a,b\n/c,d\n", "", "1 heading path|2 /a,b|3 /c,d|"},
		{"image\na\n", "image", "2 a|"},
		{"cat,/a\ndog,/b\n", "", "1 /a|2 /b|"},
		{"url,name,path\nhttps://h/a,a,/a\n", "", "2 /a|"},
		{"/a,1\n/b,2\n", "1", "1 /a|2 /b|"},
		{"a.jpg,1\nb.jpg,2\n", "1", "1 a.jpg|2 b.jpg|"},
		{"image,mask\n/a,/b\n", "2", "2 /b|"},
		{"image,mask\n/a,/b\n", "Image mask", "2 /a|2 /b|"},
		{"bucket,key,is_latest\nbkt,a+b,true\nbkt,c,false\n", "", "2 s3://bkt/a+b|"},
		{"bucket,path\nsmall,a\n", "", "2 a|"},
		{"image,label\n/a,cat\n", "", "2 /a|"},
		{"/a|\"Hi there|x\n/b|plain|x\n/c|the end.\"|x\n/d|x|x\n", "1", "1 /a|2 /b|3 /c|4 /d|"},
		{"path\ttext\n/a\t\"Hi\n/b\ta \"b\" c\n/c\tend\"\n", "", "2 /a|3 /b|4 /c|"},
		{"/a,b\ta cat, sitting, here\n", "1", "1 /a,b|"},
		{"/a,x;y;z\n", "1", "1 /a|"},
		{"\"/a;b\",x\n", "1", "1 /a;b|"},
		{"Makefile,1\nb,2\n", "1", "1 Makefile|2 b|"},
		{"/a 1\n\n/b  2\n/c d 3\n/e 4\n", "1", "1 /a|3 /b|4 is bad|5 /e|"},
		{"one /a\ntwo /b\n", "2", "1 /a|2 /b|"},
		{"/my dir/a\n/my dir/b\n", "1", "1 /my dir/a|2 /my dir/b|"},
		{"key,size\nd/,0\nd/a,1\nd/..,1\n", "", "3 d/a|4 is bad|"},
		{"key\nd/\nd/a\n/e/\n", "", "1 heading key|3 d/a|4 /e/|"},
		{"path,size\nd/,0\n", "", "2 d/|"},
		{"path,is_latest\n/a,false\n", "", "2 /a|"},
		{"# x,/x\nid,path\n# note\n#2,/b\n", "", "4 /b|"},
		{"train,a+b\ntrain,there\n", "2", "1 a+b|2 there|"},
		{"path" + strings.Repeat(",x", maxColumns) + "\n/a" + strings.Repeat(",1", maxColumns), "", "2 /a|"},
		{strings.Repeat(",", maxColumns) + "/a", "1001", `ends: it has no column "1001"`},
		{"image,mask\n/a,/b\n", "", unclear},
		{"path,root\na,/d\n", "", unclear},
		{"id,label\n1,cat\n", "", unclear},
		{"id,path\n1,/a\n", "file", `ends: it has no column "file": its columns are "id, path"`},
		{"path,note\n/a,x\n/b,\"open\n/c,y\n", "", "2 /a|ends: a quote in the row of line 3 is not closed"},

		// JSON Lines.
		{`{"id":1,"image":"/a"}` + "\n\n{\n" + `{"image":null}` + "\n" + `{"image":"/\u00e4"}`, "", "1 /a|3 is bad|4 is bad|5 /ä|"},
		{`{"audio":{"path":"a"},"text":"x"}`, "", "1 a|"},
		{`{"a":{"b":"x"},"c":"/y"}`, "a.b", "1 x|"},
		{`{"path":"/NaN \\\" NaN","a":NaN,"b":[-Infinity]}`, "", `1 /NaN \" NaN|`},
		{`{"Key":"d/"}` + "\n" + `{"Key":"d/a"}`, "", "2 d/a|"},
		{`{"id":"1","images":["/a"]}`, "images", `ends: it has no column "images": its columns are "id" (arrays are not read)`},
		{`{"path":'/a'}`, "", "ends: line 1 is not a whole JSON object (invalid character"},
		{`{"a":"/x","b":"/y"}`, "", unclear},
		{"[\n{\"path\":\"/a\"}]", "", "ends: it is a JSON array"},
		{"{\n\"Contents\": []}", "", "ends: line 1 is not a whole JSON object"},

		// S3 Inventory.
		{`"bkt","d/","0"` + "\n" + `"bkt","d/a+b%2B%C3%A4","8"` + "\n" + `"bkt","%zz","8"` + "\n" + `"bkt","d/..","8"`, "", "2 s3://bkt/d/a b+ä|3 is bad|4 is bad|"},
		{"bkt,file\nbkt,b\n", "", "1 s3://bkt/file|2 s3://bkt/b|"},
		{"bkt,a\nbkt,b\nother,c\n", "", "1 s3://bkt/a|2 s3://bkt/b|3 s3://other/c|"},
		{`"bkt","Makefile","0"`, "", "1 s3://bkt/Makefile|"},
		{"bkt,there\n", "", "1 s3://bkt/there|"},
		{versions, "", "3 s3://bkt/new|"},
		{versions, "key", "3 s3://bkt/new|"},
		{manifestOf("CSV", "Bucket, Key, VersionId, IsLatest, IsDeleteMarker", "1.csv.gz"), "", "1.csv.gz3 s3://bkt/new|"},
		{manifestOf("CSV", "Bucket, Key", "2.csv.gz"), "", `ends: data file "2.csv.gz": file does not exist`},
		{manifestOf("Parquet", "message", "1.parquet"), "", `ends: this S3 Inventory has the format "Parquet"`},

		// fairseq.
		{"/data/wav/\na b/1.flac\t16000\n\n2.flac\t8\n3.flac\n", "", "2 /data/wav/a b/1.flac|4 /data/wav/2.flac|5 is bad|"},
		{"s3://b/wav\n1.flac\t16000\n", "1", "2 s3://b/wav/1.flac|"},
		{"/\nid\t/v/1.mp4\t/a/1.wav\t75\t48000\n", "2 3", "2 /v/1.mp4|2 /a/1.wav|"},
		{"/wav\n1.flac\t16000\n", "path", "ends: a fairseq manifest has no header"},

		// Comments in JSON Lines.
		{"// made by hand\n\n// twice\n{\"path\": \"/a\"}\n  // gone\n{\"path\": \"/b\"}\n", "", "4 /a|6 /b|"},
		{"//a\n//b\n", "", "1 //a|2 //b|"},

		// aws s3 ls.
		{day + "          0 d/\n" + day + "          8 KiB  a,b \n" + day + " 12345678901 /x\n", "", "2 key KiB  a,b |3 is bad|"},
		{day + "     1 Byte a\n" + day + " 1023.9 KiB KiB b\n\nTotal Objects: 2\n   Total Size: 1.0 MiB\n", "", "1 key a|2 key KiB b|"},
		{"\nTotal Objects: 0\n   Total Size: 0\n", "", ""},
		{"                           PRE d/\n", "", "ends: it was listed without --recursive"},
	}
}

func options(columns string) Options {
	return Options{
		Columns: strings.Fields(columns),
		Exists:  func(p string) bool { return p == "here,path" || p == "there" },
		Open: func(bucket, key string) (io.ReadCloser, error) {
			if bucket != "reports" || key != "x/data/1.csv.gz" {
				return nil, fs.ErrNotExist
			}
			return io.NopCloser(strings.NewReader(zipped(versions))), nil
		},
	}
}

func zipped(s string) string {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestCompression)
	_, _ = io.WriteString(w, s)
	_ = w.Close()
	return b.String()
}

func inUTF16(s string) string {
	b := []byte{0xff, 0xfe}
	for _, u := range utf16.Encode([]rune(s)) {
		b = append(b, byte(u), byte(u>>8))
	}
	return string(b)
}

func check(t *testing.T, how string, s sample) {
	t.Helper()
	got := read(strings.NewReader(s.list), options(s.columns))
	if got != s.want && (!strings.Contains(s.want, "ends: ") || !strings.HasPrefix(got, s.want)) {
		t.Errorf("%s: %.80q with columns %q is %.200q, want %q", how, s.list, s.columns, got, s.want)
	}
}

func TestFormats(t *testing.T) {
	for _, s := range samples() {
		crlf := strings.ReplaceAll(s.list, "\n", "\r\n")
		for how, list := range map[string]string{
			"as it is": s.list, "Windows": "\ufeff" + crlf, "UTF-16": inUTF16(crlf), "old Mac": strings.ReplaceAll(s.list, "\n", "\r"),
			"gzip": zipped(s.list), "joined gzip": zipped(s.list[:3]) + zipped(s.list[3:]),
		} {
			check(t, how, sample{list, s.columns, s.want})
		}
	}
}

// TestWithBase: a base settles what is otherwise refused, or taken for an inventory.
func TestWithBase(t *testing.T) {
	for list, want := range map[string]string{
		"cat,a+b\ncat,c\n":                    "1 a+b|2 c|",
		"   PRE d/\n" + day + "          8 a": "1 key d|2 key a|",
	} {
		if got := read(strings.NewReader(list), Options{HasBase: true, Columns: []string{"2"}}); got != want {
			t.Errorf("%q is %q, want %q", list, got, want)
		}
	}
	if got := read(strings.NewReader("cat,cat/1\ncat,cat/2\n"), Options{HasBase: true}); !strings.HasPrefix(got, unclear) {
		t.Errorf("labels and names are %q", got)
	}
}

func TestRefusals(t *testing.T) {
	whole := zipped("/data/a\n")
	for how, s := range map[string]sample{
		"Parquet":    {list: "PAR1\x15\x04/\x00", want: "ends: it is Parquet: want "},
		"gzip twice": {list: zipped(whole), want: "ends: it is compressed twice"},
		"cut gzip":   {list: whole[:len(whole)-12], want: "ends: decompress: unexpected EOF"},
		"bomb":       {list: strings.Repeat(zipped(strings.Repeat(" ", maxRow/2)+"\n"), 100), want: "ends: it expands to more than"},
		"long line":  {list: "path,x\n" + strings.Repeat("a", maxRow), want: "ends: line 2 has more than"},
		"long row":   {list: "path,x\n/a,b\n/c,\"" + strings.Repeat("0123456789\n", maxRow/10) + `"`, want: "2 /a|ends: a quote in the row of line 3"},
	} {
		check(t, how, s)
	}
}

func FuzzRead(f *testing.F) {
	for _, s := range samples() {
		f.Add(s.list, s.columns)
	}
	f.Add(zipped("/a\n"), "")
	f.Add(inUTF16("/a\n"), "")
	f.Fuzz(func(t *testing.T, list, columns string) {
		last := Line{Number: 1}
		_ = Read(strings.NewReader(list), options(columns), func(l Line) error {
			if l.Path == "" && l.Err == nil || l.Part == "" && l.Number < last.Number {
				t.Errorf("%+v follows %+v", l, last)
			}
			last = l
			return nil
		})
		plain, err := newText(strings.NewReader("/first\n" + list))
		if err != nil {
			return
		}
		want := render(func(emit func(Line) error) error { return readPlain(plain, emit) })
		if got := read(strings.NewReader("/first\n"+list), options("")); got != want {
			t.Errorf("a list that begins with a path is %q, want %q", got, want)
		}
	})
}
