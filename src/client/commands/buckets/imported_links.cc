#include "client/commands/buckets/imported_links.h"

#include <absl/strings/str_split.h>

#include <algorithm>

#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "meta/model/ops/import.h"

namespace curvefs::fs {
namespace {

// The top directory has this attribute once it may have links, which spares other trees a walk.
constexpr std::string_view kHasLinksXattr = "curvefs.import.links";

// The value has the stamp, the key of the link and the key of its anchor, separated by zero bytes.
std::string LinkMarkerName(uint32_t tag) {
  return fmt::format("curvefs.import.link.{:x}", tag);
}

}  // namespace

bool ImportedLinks::HasSeveralNames(const SourceEntry& source) {
  const ManifestEntry* recorded = source.recorded;
  return !source.is_dir && recorded != nullptr && recorded->inode != 0 && recorded->has_object() &&
         recorded->Describes(source.object);
}

// The stamp is the same for all names of one version of a file. It is empty if the manifest lacks the key.
std::string ImportedLinks::StampOf(const std::string& key) const {
  const ManifestEntry* entry = tree_.FindInManifest(key);
  if (entry == nullptr) return "";
  return fmt::format("{} {} {} {} {}", entry->inode, entry->mode, entry->change, entry->md5,
                     options_.trust_manifest);
}

Result<std::string> ImportedLinks::ReadMarker(const meta::Inode& file, uint32_t tag) {
  if (file.nlink < 2 || !meta::IsUnwrittenImport(file) || file.import_name == tag) return "";
  auto marker = fs_.meta().Execute(meta::GetXattrOp{file.id, LinkMarkerName(tag)});
  const Code code = StatusOnly(marker).code();
  return code == Code::kNoAttribute || code == Code::kNotFound ? "" : marker;
}

Result<bool> ImportedLinks::IsLink(const meta::Inode& file, uint32_t tag) {
  ASSIGN_OR_RETURN(const std::string marker, ReadMarker(file, tag));
  return !marker.empty();
}

Status ImportedLinks::RemoveOutdated(const meta::Inode& top,
                                     const std::function<uint32_t(const std::string&)>& tag_of,
                                     const std::function<Result<bool>(InodeId)>& is_last_copy) {
  if ((top.flags & meta::kHasXattrs) == 0) return {};
  if (const auto marked = fs_.meta().Execute(meta::GetXattrOp{top.id, kHasLinksXattr}); !marked)
    return marked.error().code() == Code::kNoAttribute ? Status() : marked.error();
  return WalkTree(fs_.meta(), top, [&](const std::string& path, const meta::Inode& file) -> Status {
    RETURN_IF_ERROR(transfer_.status());
    ASSIGN_OR_RETURN(const std::string marker, ReadMarker(file, tag_of(path)));
    const std::vector<std::string> fields = absl::StrSplit(marker, '\0');
    if (fields.size() != 3) return {};
    const std::string &stamp = fields[0], &key = fields[1], &anchor_key = fields[2];
    if ((StampOf(key) == stamp && StampOf(anchor_key) == stamp) || !options_.filter.Selects(key)) return {};
    const bool gone = StampOf(key).empty();
    ASSIGN_OR_RETURN(const bool keep, gone ? is_last_copy(file.id) : false);
    if (keep) return {};
    if (options_.dry_run) return outdated_.insert(file.id), Status();
    const Status s = RemoveLink(path, file.id, tag_of(path));
    if (s.ok() && gone) transfer_.NoteChange("removed", path);
    // The walk reports a name that users have changed or protected.
    return s.code() == Code::kNotFound || s.code() == Code::kNotPermitted ? Status() : s;
  });
}

Status ImportedLinks::RemoveLink(const std::string& path, InodeId file, uint32_t tag) {
  client::MetaClient& meta = fs_.meta();
  const size_t name_at = path.rfind('/') + 1;
  const std::string name = path.substr(name_at);
  ASSIGN_OR_RETURN(const InodeId dir, ResolveDirectory(meta, options_.top, path.substr(0, name_at)));
  const auto is_spare = [&](const meta::Inode& inode, uint32_t min_links) {
    return inode.id == file && inode.nlink >= min_links && meta::IsUnwrittenImport(inode);
  };
  ASSIGN_OR_RETURN(const meta::Inode found, meta.Lookup(dir, name));
  if (!is_spare(found, 2)) return Code::kNotFound;
  ASSIGN_OR_RETURN(const meta::Inode removed, meta.Execute(meta::UnlinkOp{dir, name}));
  // An unlink has no condition, so it is undone if a user has replaced or opened the file just before it.
  const bool undo = !is_spare(removed, 1);
  const Status s = StatusOnly(undo ? meta.Execute(meta::LinkOp{removed.id, dir, name})
                                   : meta.Execute(meta::RemoveXattrOp{file, LinkMarkerName(tag)}));
  fs_.vfs().kernel_cache().NoteExternalChange(dir, name);
  fs_.vfs().kernel_cache().NoteExternalChange(removed.id, "");
  return s.ok() && undo ? Code::kNotFound : s;
}

void ImportedLinks::Add(Name name) {
  const std::string stamp = StampOf(name.key);
  const MutexLock lock(mu_);
  groups_[stamp].push_back(std::move(name));
}

// Returns the file that the import has created under the name, or 0 if the name has anything else.
Result<InodeId> ImportedLinks::FindUnwritten(const Name& name) {
  const auto file = fs_.meta().Lookup(name.dir, name.entry.name());
  if (!file) return file.error().code() == Code::kNotFound ? Result<InodeId>(InodeId()) : Fail(file.error());
  const bool matches = meta::IsUnwrittenImport(*file) && file->import_name == name.entry.import_name() &&
                       (file->import_version ^ name.entry.import_version()) <= meta::kImportedAttributesMask;
  return matches ? file->id : InodeId();
}

Status ImportedLinks::Link(InodeId file, const Name& anchor, const Name& name) {
  const std::string marker = StampOf(name.key) + '\0' + name.key + '\0' + anchor.key;
  RETURN_IF_ERROR(StatusOnly(
      fs_.meta().Execute(meta::SetXattrOp{file, LinkMarkerName(name.entry.import_name()), marker})));
  const Status s = StatusOnly(fs_.meta().Execute(meta::LinkOp{file, name.dir, name.entry.name()}));
  fs_.vfs().kernel_cache().NoteExternalChange(name.dir, name.entry.name());
  fs_.vfs().kernel_cache().NoteExternalChange(file, "");
  return s;
}

Status ImportedLinks::CreateMissing(const std::function<Status(const Name&)>& create) {
  std::vector<std::vector<Name>> groups;
  {
    const MutexLock lock(mu_);
    for (auto& [stamp, names] : groups_) {
      if (!std::ranges::all_of(names, &Name::exists)) groups.push_back(std::move(names));
    }
  }
  // Without the attribute, a later import would not update the files, so they then stay separate.
  const bool may_link = !options_.dry_run && !groups.empty() &&
                        fs_.meta().Execute(meta::SetXattrOp{.inode = options_.top, .name = kHasLinksXattr});
  return transfer_.ForEach(groups.size(), [&](size_t i) -> Status {
    std::ranges::sort(groups[i], {}, [](const Name& name) { return std::tuple(!name.exists, name.key); });
    InodeId file;
    const Name* anchor = nullptr;
    for (const Name& name : groups[i]) {
      RETURN_IF_ERROR(transfer_.status());
      if (!name.exists) {
        const Status linked = file ? Link(file, *anchor, name) : Code::kNotFound;
        if (linked.ok()) transfer_.NoteChange("added", name.dir_path + name.entry.name());
        if (!linked.ok()) RETURN_IF_ERROR(create(name));
        if (!linked.ok() && (file || (!may_link && !options_.dry_run)))
          transfer_.Report("warnings", name.dir_path + name.entry.name(), "its hard link cannot be restored");
      }
      if (file || !may_link) continue;
      ASSIGN_OR_RETURN(file, FindUnwritten(name));
      anchor = &name;
    }
    return {};
  });
}

}  // namespace curvefs::fs
