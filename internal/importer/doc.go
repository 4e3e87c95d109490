// Package importer has what reads the configuration of other systems.
//
// warewulf, xcat and nodetable (spreadsheets and hosts files) each read one source, and migrate has what they share.
// importplan compares their result with the cluster. warewulfdiff compares the files of imported nodes with
// Warewulf's. prerelease converts the backups of the version before format 1. Images are imported by image.
package importer
