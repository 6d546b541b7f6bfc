#include "client/commands/buckets/importer.h"

#include <unistd.h>

#include <deque>
#include <set>

#include "client/commands/buckets/imported_links.h"
#include "client/commands/buckets/imported_xattrs.h"
#include "client/commands/buckets/source_tree.h"
#include "client/features/maintenance/maintainer.h"
#include "client/meta/walk_tree.h"
#include "common/base/format.h"
#include "common/base/hash.h"
#include "common/base/printable.h"
#include "common/base/uuid.h"
#include "common/base/wording.h"
#include "meta/model/acl.h"
#include "meta/model/ops/import.h"
#include "meta/proto/meta_methods.h"

namespace curvefs::fs {
namespace {

constexpr uint32_t kImportPage = 1'000;  // Entries or extents per request.

// Works on a ManifestEntry and on an inode. The time of a directory changes with its entries.
uint64_t AttributesTag(const auto& of) {
  const std::string text =
      fmt::format("{} {} {} {}", of.mode, of.uid, of.gid, S_ISDIR(of.mode) ? 0 : of.mtime.ns);
  return Xxh3(text) & meta::kImportedAttributesMask;
}

bool HasLocalAttributes(const meta::Inode& inode) {
  return AttributesTag(inode) != (inode.import_version & meta::kImportedAttributesMask);
}

// Returns true if removing the directory and importing it again would lose a setting.
bool HasLocalSettings(client::MetaClient& meta, meta::Inode dir, const meta::Inode& parent) {
  if (HasLocalAttributes(dir)) dir.mode &= ~(parent.mode & S_ISGID);  // It may be inherited.
  if ((dir.flags & meta::kHasQuota) != 0 || HasLocalAttributes(dir)) return true;
  const auto xattrs = ImportedXattrs::Read(meta, dir);
  return !xattrs || xattrs->HasLocalChanges();
}

// Any writer of the bucket can forge a manifest. So unless it is trusted, it cannot choose an owner, and can
// only take permissions away: from those of `existing` if that has the same type, and otherwise from those of
// `top`.
void RestrictAccess(const meta::Inode& top, const meta::Inode& existing, ManifestEntry* entry) {
  const bool exists = ((existing.mode ^ entry->mode) & S_IFMT) == 0;
  const meta::Inode& model = exists ? existing : top;
  entry->uid = model.uid;
  entry->gid = model.gid;
  if (S_ISLNK(entry->mode)) return;
  entry->mode &= S_IFMT | S_ISVTX | (model.mode & (exists ? 0777 : 0775));
  if (S_ISDIR(entry->mode)) entry->mode |= model.mode & S_ISGID;
  // Without its ACL, the group would get the permissions of the mask.
  const auto acl = entry->xattrs.find(std::string(meta::kAclAccess));
  if (acl == entry->xattrs.end() || (exists && (existing.flags & meta::kHasAccessAcl) != 0)) return;
  for (const meta::AclEntry& grant : meta::ParseAcl(acl->second).value_or(meta::Acl())) {
    if (grant.tag == meta::AclEntry::kGroupObj) entry->mode &= ~uint32_t{S_IRWXG} | uint32_t{grant.perm} << 3;
  }
}

bool HasSameData(const meta::Inode& inode, const proto::ImportEntriesRequest::Entry& entry) {
  return (inode.import_version ^ entry.import_version()) <= meta::kImportedAttributesMask;
}

constexpr char kKeptCopy[] = "its object is gone, but the tree has copied data; see --delete";

class Importer {
 public:
  Importer(FileSystem& fs, const ImportOptions& options, const Bucket& bucket, ControlProgress& progress)
      : fs_(fs),
        options_(options),
        url_(bucket.location.ToString() + "/"),
        transfer_(progress,
                  {"objects", "bytes", "added", "updated", "unchanged", "removed", "kept", "escaped",
                   "archived", "warnings", "failed"},
                  options.dry_run),
        tree_(bucket, options.filter, options.top == kRootInode, transfer_) {}

  Result<ControlFields> Run(const proto::ImportSource& source) {
    source_id_ = source.id();
    if (options_.top) {
      ASSIGN_OR_RETURN(top_, meta_.GetInode(options_.top));
    }
    auto opened = tree_.Open(options_.use_manifest);
    if (!opened && !(opened.error().code() == Code::kNotFound && options_.force_deletion))
      return Fail(opened.error());
    const uint64_t losses = fs_.vfs().CountLosses();
    if (!options_.dry_run) {
      RETURN_IF_ERROR(fs_.EnableImports());
      RETURN_IF_ERROR(fs_.buckets().StoreSource(source));
    }
    Directory top{.source = opened.value_or(SourceEntry{.is_dir = true}), .found = top_, .id = top_.id};
    RETURN_IF_ERROR(links_.RemoveOutdated(top_, std::bind_front(&Importer::NameTag, this),
                                          std::bind_front(&Importer::IsLastCopy, this)));
    RETURN_IF_ERROR(Refresh(top));
    RETURN_IF_ERROR(links_.CreateMissing([this](const ImportedLinks::Name& name) -> Status {
      RETURN_IF_ERROR(StatusOnly(Apply(name.dir, name.dir_path, {&name.entry, 1})));
      return RestoreFileXattrs(name.dir, name.dir_path, name.entry.name(), {tree_.FindInManifest(name.key)});
    }));
    if (withheld_)
      transfer_.Report("warnings", ".",
                       "the manifest has owners, permissions or ACLs that need '--manifest trust'");
    RETURN_IF_ERROR(RemoveVanished());
    RETURN_IF_ERROR(fs_.vfs().SyncMetadata(losses));
    return transfer_.counters();
  }

 private:
  using Entry = proto::ImportEntriesRequest::Entry;

  struct Directory {
    Directory* parent = nullptr;
    std::string name;
    std::string path;  // Empty, or ends with a slash.
    SourceEntry source;
    meta::Inode found;  // As it was before the import. Its id is 0 if it did not exist.
    InodeId id;         // 0 until it exists. Its subdirectories access it under `mu`.
    std::atomic<bool> in_bucket = false, changed = false;
    bool passes_on_acl = false;  // New entries inherit an ACL, which those of a trusted manifest must lose.
    Mutex mu;                    // Held while the directory is created. Acquired before that of its parent.
  };

  // The steps in one directory that wait until the whole bucket has been listed, in their order.
  struct Cleanup {
    InodeId dir;
    std::string path;
    std::vector<Entry> files;
    std::vector<std::string> directories;
    std::vector<Entry> successors;  // Files that take the names of those directories.
    std::optional<Timestamp> mtime;
  };

  // What the manifest says about the extended attributes of an inode.
  struct RecordedXattrs {
    const ManifestEntry* recorded = nullptr;
    bool rewritten = false;  // Another program has replaced the object.
    bool is_new = true;      // This import creates the name.
  };

  // The differences between one directory and the bucket.
  struct Plan {
    SourceTree::Entries missing;
    std::vector<Entry> replacements;
    std::deque<Directory> children;
    std::map<std::string, RecordedXattrs> xattrs;  // For the files that have or need some.
    Cleanup cleanup;
    bool has_local_entries = false;
    bool awaits_links = false;  // ImportedLinks will add entries.
  };

  uint32_t NameTag(std::string path) const {
    path.insert(0, url_);
    if (path.ends_with('/')) path.pop_back();
    return std::max(static_cast<uint32_t>(Xxh3(path)), uint32_t{1});
  }

  Entry MakeEntry(const std::string& dir_path, const std::string& name, const SourceEntry& source,
                  const meta::Inode& existing = {}) {
    const auto& object = source.object;
    ManifestEntry attributes{
        .mode = source.is_dir ? S_IFDIR | (top_.mode & 0775) : S_IFREG | (top_.mode & 0664),
        .uid = top_.uid,
        .gid = top_.gid,
        .mtime = object.modified};
    if (const ManifestEntry* recorded = source.recorded; recorded != nullptr) {
      attributes = *recorded;
      if (!options_.trust_manifest) RestrictAccess(top_, existing, &attributes);
      const auto is_privileged = [](const auto& xattr) {
        return ClassOfXattr(xattr.first) != XattrClass::kUser;
      };
      if ((recorded->mode & ~attributes.mode) != 0 || recorded->uid != attributes.uid ||
          recorded->gid != attributes.gid ||
          (!options_.trust_manifest && std::ranges::any_of(recorded->xattrs, is_privileged)))
        withheld_ = true;
      if (S_ISREG(attributes.mode) && !recorded->Describes(object)) {
        attributes.mtime = object.modified;
        attributes.mode &= ~uint32_t{S_ISUID | S_ISGID};
      }
    }
    Entry entry;
    entry.set_name(name);
    entry.set_mode(attributes.mode);
    entry.set_uid(attributes.uid);
    entry.set_gid(attributes.gid);
    entry.set_rdev(attributes.rdev);
    entry.set_mtime_ns(attributes.mtime.ns);
    entry.set_exact(source.recorded != nullptr);
    entry.set_import_name(NameTag(dir_path + name));
    const uint64_t data = Xxh3(fmt::format("{} {} {} {} {}", object.version, object.bytes,
                                           attributes.mode & S_IFMT, attributes.rdev, attributes.symlink));
    entry.set_import_version((data & ~meta::kImportedAttributesMask) | AttributesTag(attributes));
    if (S_ISLNK(attributes.mode)) entry.set_symlink(attributes.symlink);
    if (S_ISREG(attributes.mode) && object.bytes > 0) {
      entry.set_size(object.bytes);
      entry.set_foreign(ForeignObject{source_id_, object.key, object.version}.Encode());
    }
    return entry;
  }

  Entry MakeRemoval(const meta::DirEntry& found) const {
    Entry entry;
    entry.set_name(found.name);
    entry.set_replaces_inode_id(found.inode.id.value);
    entry.set_import_name(found.inode.import_name);
    return entry;
  }

  // Counts an object and reports its peculiarities. Returns false if it cannot be imported.
  bool Admit(const std::string& path, const SourceEntry& source) {
    const auto& object = source.object;
    const uint32_t mode = source.recorded != nullptr && !options_.trust_manifest ? source.recorded->mode : 0;
    transfer_.Count("objects");
    transfer_.Count("bytes", object.bytes);
    if (source.escaped) transfer_.Report("escaped", path, "");
    if (options_.use_manifest && path.ends_with(kManifestKey))
      transfer_.Report("warnings", path,
                       "the modes, owners and links of an export need an import of its own prefix");
    if (object.archived) transfer_.Report("archived", path, "reads fail until the object has been restored");
    if ((mode & (S_ISUID | S_ISGID)) != 0)
      transfer_.Report("warnings", path, "its set-id bits need '--manifest trust'");
    const char* problem =
        S_ISBLK(mode) || S_ISCHR(mode)               ? "a device needs '--manifest trust'"
        : object.bytes > 0 && object.version.empty() ? "the listing has no ETag for the object"
        : object.bytes > context_.max_file_size()    ? "the object exceeds the maximum file size"
                                                     : nullptr;
    if (problem != nullptr) transfer_.Report("failed", path, problem);
    return problem == nullptr;
  }

  static Directory& AddChild(Directory& dir, const std::string& name, SourceEntry source, Plan* plan) {
    Directory& child = plan->children.emplace_back();
    child.parent = &dir;
    child.name = name;
    child.path = dir.path + name + "/";
    child.source = std::move(source);
    return child;
  }

  // Decides about one existing entry. Leaves its name in `plan->missing` if that must be created.
  Status Compare(Directory& dir, const meta::DirEntry& found, Plan* plan) {
    const meta::Inode& inode = found.inode;
    const std::string path = dir.path + found.name;
    const uint32_t tag = NameTag(path);
    auto wanted = plan->missing.extract(found.name);
    const bool wants_dir = wanted && wanted.mapped().is_dir;
    ASSIGN_OR_RETURN(const bool is_link, links_.IsLink(inode, tag));
    plan->has_local_entries |= inode.import_name != tag && !is_link;
    const bool has_several_names = wanted && ImportedLinks::HasSeveralNames(wanted.mapped());
    if (wanted && !wants_dir) PlanExtras(dir, found.name, wanted.mapped(), inode, plan);
    if (!wanted && (inode.import_name == 0 || !MayRemove(path, inode))) return {};
    if (inode.is_dir() && (wants_dir || inode.import_name == tag)) {
      Directory& child = AddChild(dir, found.name,
                                  wants_dir ? std::move(wanted.mapped()) : SourceEntry{.is_dir = true}, plan);
      child.found = inode;
      child.id = inode.id;
      if (wanted && !wants_dir)
        plan->cleanup.successors.push_back(MakeEntry(dir.path, found.name, wanted.mapped()));
    } else if (links_.IsOutdated(inode.id)) {
      transfer_.NoteChange(wanted ? "updated" : "removed", path);
    } else if (has_several_names && inode.nlink > 1 &&
               (is_link || (meta::IsUnwrittenImport(inode) && inode.import_name == tag &&
                            HasSameData(inode, MakeEntry(dir.path, found.name, wanted.mapped(), inode))))) {
      transfer_.Count("unchanged");
    } else if (!meta::IsUntouchedImport(inode, tag)) {
      const bool outdated = !wanted || !HasSameData(inode, MakeEntry(dir.path, found.name, wanted.mapped()));
      transfer_.Report("kept", path,
                       inode.import_name == 0 ? "a local entry has the name of an object"
                       : is_link              ? "it has several names, and its object has changed or is gone"
                       : inode.import_name != tag ? "it was renamed, or imported from another URL"
                       : outdated                 ? "it was changed both locally and in the bucket"
                                                  : "it was changed locally");
    } else if (!wanted) {
      plan->cleanup.files.push_back(MakeRemoval(found));
    } else {
      // Local attributes carry over anyway, and the tag must continue to differ from them.
      Entry entry =
          MakeEntry(dir.path, found.name, wanted.mapped(), HasLocalAttributes(inode) ? meta::Inode() : inode);
      const bool loses_object = inode.is_file() && !S_ISREG(entry.mode());
      ASSIGN_OR_RETURN(const bool keep, loses_object ? IsLastCopy(inode.id) : false);
      if (keep) {
        transfer_.Report("failed", path,
                         std::string("an entry of another type needs its name; ") + kKeptCopy);
      } else if (wants_dir) {
        plan->replacements.push_back(MakeRemoval(found));
        plan->missing.insert(std::move(wanted));
      } else {
        PlanUpdate(inode, std::move(entry), plan);
      }
    }
    return {};
  }

  // Plans the extended attributes and the hard links of a file. `existing` has the id 0 for a new name.
  void PlanExtras(const Directory& dir, const std::string& name, const SourceEntry& source,
                  const meta::Inode& existing, Plan* plan) {
    const ManifestEntry* recorded = source.recorded;
    if (recorded == nullptr) return;
    if (ImportedLinks::HasSeveralNames(source)) {
      links_.Add({dir.id, dir.path, MakeEntry(dir.path, name, source, existing), source.object.key,
                  static_cast<bool>(existing.id)});
      plan->awaits_links |= !existing.id;
      if (!existing.id) return;
    }
    if (!recorded->xattrs.empty() || (existing.flags & meta::kHasXattrs) != 0 ||
        (!existing.id && dir.passes_on_acl))
      plan->xattrs[name] = {recorded, !recorded->Describes(source.object), !existing.id};
  }

  // Does nothing unless an import has created the inode under this path, and it is unwritten.
  Status RestoreXattrs(const Result<meta::Inode>& inode, const std::string& path,
                       const RecordedXattrs& wanted, std::initializer_list<XattrClass> classes) {
    const auto restore = [&]() -> Status {
      if (!inode) return inode.error();
      if (inode->import_name != NameTag(path) || !(inode->is_dir() || meta::IsUnwrittenImport(*inode)))
        return {};
      ASSIGN_OR_RETURN(ImportedXattrs xattrs, ImportedXattrs::Read(meta_, *inode));
      Result<bool> restored = true;
      for (const XattrClass which : classes) {
        if (!restored ||
            (which != XattrClass::kUser && (!options_.trust_manifest || HasLocalAttributes(*inode))))
          continue;
        const bool revoked = which == XattrClass::kCapability && wanted.rewritten;
        restored = xattrs.Restore(which, revoked ? ImportedXattrs::Values() : wanted.recorded->xattrs,
                                  wanted.is_new);
        if (!restored.value_or(true))
          transfer_.Report("warnings", "./" + path, "it keeps its local extended attributes or ACL");
      }
      if (xattrs.modified()) fs_.vfs().kernel_cache().NoteExternalChange(inode->id, "");
      return StatusOnly(restored);
    };
    const Status s = restore();
    if (s.ok() || s.code() == Code::kNotFound) return {};
    transfer_.Report("failed", "./" + path,
                     fmt::format("its extended attributes cannot be restored: {}", ErrorText(s)));
    return IsNoReply(s.code()) ? s : transfer_.status();
  }

  Status RestoreFileXattrs(InodeId dir, const std::string& dir_path, const std::string& name,
                           const RecordedXattrs& wanted) {
    if (options_.dry_run) return {};
    return RestoreXattrs(meta_.Lookup(dir, name), dir_path + name, wanted,
                         {XattrClass::kSystem, XattrClass::kCapability, XattrClass::kUser});
  }

  Status RestoreDirectoryXattrs(const Directory& dir, std::initializer_list<XattrClass> classes) {
    const ManifestEntry* recorded = dir.source.recorded;
    if (recorded == nullptr || options_.dry_run || !dir.in_bucket ||
        (recorded->xattrs.empty() && (dir.found.flags & meta::kHasXattrs) == 0 && !dir.passes_on_acl))
      return {};
    const bool is_new = !dir.found.id || (dir.parent == nullptr && options_.top_is_new);
    return RestoreXattrs(meta_.GetInode(dir.id), dir.path, {.recorded = recorded, .is_new = is_new}, classes);
  }

  void PlanUpdate(const meta::Inode& inode, Entry entry, Plan* plan) {
    entry.set_replaces_inode_id(inode.id.value);
    if (HasLocalAttributes(inode)) entry.set_exact(false);
    const bool same =
        entry.exact() ? entry.import_version() == inode.import_version : HasSameData(inode, entry);
    same ? transfer_.Count("unchanged") : plan->replacements.push_back(std::move(entry));
  }

  // Returns whether a file whose object is gone must stay because its data has been copied.
  Result<bool> IsLastCopy(InodeId file) {
    if (options_.force_deletion) return false;
    const auto extents = meta_.GetChunkRecords(file, 0, 1);
    if (!extents && extents.error().code() != Code::kNotFound) return Fail(extents.error());
    return extents && !std::ranges::all_of(*extents, &meta::ChunkRecord::is_foreign);
  }

  // The filter has been applied to keys, so it says nothing about a path that may differ from its key.
  bool MayRemove(const std::string& path, const meta::Inode& inode) const {
    const PathFilter& filter = options_.filter;
    if (filter.include.empty() && filter.exclude.empty()) return true;
    if (path.contains('%') || !IsPrintableUtf8(path)) return false;
    return inode.is_dir() ? !filter.Excludes(path)
                          : filter.Selects(inode.is_symlink() ? path + kLinkSuffix : path);
  }

  Status MakePlan(Directory& dir, Plan* plan) {
    bool exists = false;
    ASSIGN_OR_RETURN(plan->missing, tree_.ReadDirectory(dir.source, &exists));
    if (exists) RETURN_IF_ERROR(StatusOnly(Establish(dir)));
    if (options_.trust_manifest && dir.id) {
      ASSIGN_OR_RETURN(const meta::Inode now, meta_.GetInode(dir.id));
      dir.passes_on_acl = (now.flags & meta::kHasDefaultAcl) != 0;
    }
    std::set<std::string> refused;
    for (const auto& [name, source] : plan->missing) {
      if (!source.is_dir && !Admit(dir.path + name, source)) refused.insert(name);
    }
    for (const std::string& name : refused) plan->missing.erase(name);
    for (uint64_t cookie = 0; dir.found.id;) {
      RETURN_IF_ERROR(transfer_.status());
      ASSIGN_OR_RETURN(const auto page, meta_.List(dir.found.id, cookie, kImportPage, /*with_inodes=*/true));
      for (const meta::DirEntry& found : page) {
        if (!refused.contains(found.name)) RETURN_IF_ERROR(Compare(dir, found, plan));
      }
      if (page.size() < kImportPage) break;
      cookie = page.back().cookie;
    }
    std::erase_if(plan->missing, [&](const auto& missing) {
      const auto& [name, source] = missing;
      if (!source.is_dir) PlanExtras(dir, name, source, meta::Inode(), plan);
      return ImportedLinks::HasSeveralNames(source);
    });
    return {};
  }

  // Creates and tags the directory and its ancestors, once it is known to have something in the bucket. An
  // ordinary operation creates it, so that large trees spread over the partitions.
  Result<InodeId> Establish(Directory& dir) {
    const MutexLock lock(dir.mu);
    if (dir.in_bucket) return dir.id;
    ASSIGN_OR_RETURN(const InodeId parent, dir.parent != nullptr ? Establish(*dir.parent) : InodeId());
    bool is_new = !dir.id || (dir.parent == nullptr && options_.top_is_new);
    const Entry self = MakeEntry(dir.path, "", dir.source, is_new ? meta::Inode() : dir.found);
    if (!dir.id && !options_.dry_run) {
      auto made = meta_.Execute(meta::CreateOp{
          .parent = parent, .name = dir.name, .mode = self.mode(), .uid = self.uid(), .gid = self.gid()});
      is_new = made.has_value();
      if (!made && made.error().code() == Code::kExists) made = meta_.Lookup(parent, dir.name);
      if (!made) return Fail(WithPath(dir.path, made.error()));
      dir.id = made->id;
      dir.parent->changed = true;
      fs_.vfs().kernel_cache().NoteExternalChange(parent, dir.name);
    }
    // An existing directory may protect local files, which a writer of the bucket must not be able to expose.
    const meta::Inode& found = dir.found;
    const bool differs =
        self.exact() && self.import_version() != found.import_version &&
        std::tuple(self.mode(), self.uid(), self.gid()) != std::tie(found.mode, found.uid, found.gid);
    const bool local = found.import_name != self.import_name() || HasLocalAttributes(found);
    if (is_new || (differs && !local && options_.trust_manifest)) {
      RETURN_IF_ERROR(StatusOnly(Apply(dir.id, dir.path, {&self, 1})));
    } else if (differs) {
      transfer_.Report("warnings", "./" + dir.path,
                       local ? "it keeps its local mode and owner" : "its new mode needs '--manifest trust'");
    }
    dir.in_bucket = true;
    return dir.id;
  }

  Status CreateMissing(Directory& dir, Plan* plan) {
    while (!plan->missing.empty()) {
      std::vector<Entry> entries;
      std::vector<Directory*> children;  // For each entry, or null.
      while (!plan->missing.empty() && entries.size() < kImportPage) {
        const auto next = plan->missing.extract(plan->missing.begin());
        SourceEntry& source = next.mapped();
        const bool now = source.below.size() < kImportPage &&
                         std::ranges::none_of(source.below, &store::cloud::ListedObject::is_prefix);
        if (now) entries.push_back(MakeEntry(dir.path, next.key(), source));
        Directory* child = source.is_dir ? &AddChild(dir, next.key(), std::move(source), plan) : nullptr;
        if (now) children.push_back(child);
      }
      if (!entries.empty()) dir.changed = true;
      ASSIGN_OR_RETURN(const std::vector<InodeId> ids, Apply(dir.id, dir.path, entries));
      for (size_t i = 0; i < ids.size(); ++i) {
        if (children[i] == nullptr || !ids[i]) continue;
        children[i]->id = ids[i];
        children[i]->in_bucket = true;
      }
    }
    return {};
  }

  Status Refresh(Directory& dir) {
    Plan plan;
    RETURN_IF_ERROR(MakePlan(dir, &plan));
    // If it has only subdirectories that are not listed yet, one of them establishes it later.
    const bool established = dir.in_bucket;
    if (established) RETURN_IF_ERROR(RestoreDirectoryXattrs(dir, {XattrClass::kSystem, XattrClass::kUser}));
    RETURN_IF_ERROR(StatusOnly(Apply(dir.id, dir.path, plan.replacements)));
    RETURN_IF_ERROR(CreateMissing(dir, &plan));
    const std::vector<std::pair<std::string, RecordedXattrs>> files(plan.xattrs.begin(), plan.xattrs.end());
    RETURN_IF_ERROR(transfer_.ForEach(files.size(), [&](size_t i) {
      return RestoreFileXattrs(dir.id, dir.path, files[i].first, files[i].second);
    }));
    RETURN_IF_ERROR(transfer_.ForEach(plan.children.size(), [&](size_t i) -> Status {
      const Status s = Refresh(plan.children[i]);
      // A user has removed, replaced or protected the directory. That must not stop the rest of the import.
      if (s.code() != Code::kNotFound && s.code() != Code::kNotDirectory && s.code() != Code::kNotPermitted)
        return s;
      transfer_.Report("failed", plan.children[i].path, s.message());
      plan.children[i].in_bucket = true;
      return {};
    }));
    if (!established) RETURN_IF_ERROR(RestoreDirectoryXattrs(dir, {XattrClass::kSystem, XattrClass::kUser}));
    // The default ACL comes last, so that the entries do not inherit it.
    RETURN_IF_ERROR(RestoreDirectoryXattrs(dir, {XattrClass::kDefaultAcl}));
    Cleanup& cleanup = plan.cleanup;
    for (const Directory& child : plan.children) {
      if (child.in_bucket || child.found.import_name != NameTag(child.path) ||
          !options_.filter.Selects(child.path))
        continue;
      if (HasLocalSettings(meta_, child.found, dir.found)) {
        transfer_.Report("kept", child.path, "it has local attributes or a quota");
      } else {
        cleanup.directories.push_back(child.name);
      }
    }
    const bool changes_later = !cleanup.files.empty() || !cleanup.directories.empty() ||
                               !cleanup.successors.empty() || plan.awaits_links;
    if (const ManifestEntry* recorded = dir.source.recorded;
        recorded != nullptr && dir.id && !plan.has_local_entries &&
        (changes_later || dir.changed || !plan.replacements.empty() || dir.found.mtime != recorded->mtime))
      cleanup.mtime = recorded->mtime;
    cleanup.dir = dir.id;
    cleanup.path = dir.path;
    if (!changes_later) return Finish(cleanup);
    const MutexLock lock(mu_);
    cleanups_.push_back(std::move(cleanup));
    return {};
  }

  Result<bool> HasCopiedData(const std::vector<Cleanup>& cleanups) {
    for (const Cleanup& cleanup : cleanups) {
      for (const Entry& file : cleanup.files) {
        RETURN_IF_ERROR(transfer_.status());
        ASSIGN_OR_RETURN(const bool last, IsLastCopy(InodeId(file.replaces_inode_id())));
        if (last) return true;
      }
    }
    return false;
  }

  // After a migration, the bucket is emptied and the file system has the only copy. Empty files and
  // directories belong to that copy too, so one copied file prevents all removals.
  Status RemoveVanished() {
    std::vector<Cleanup> cleanups;
    {
      const MutexLock lock(mu_);
      cleanups.swap(cleanups_);
    }
    ASSIGN_OR_RETURN(const bool keep, HasCopiedData(cleanups));
    for (Cleanup& cleanup : cleanups) {
      if (keep) {
        for (const Entry& file : std::exchange(cleanup.files, {}))
          transfer_.Report("kept", cleanup.path + file.name(), kKeptCopy);
        cleanup.directories.clear();
      }
      if (const Status s = Finish(cleanup); s.code() != Code::kNotFound) RETURN_IF_ERROR(s);
    }
    return {};
  }

  Status Finish(const Cleanup& cleanup) {
    RETURN_IF_ERROR(StatusOnly(Apply(cleanup.dir, cleanup.path, cleanup.files)));
    for (size_t i = 0; i < cleanup.directories.size() && !options_.dry_run; ++i) {
      const std::string& name = cleanup.directories[i];
      const auto removed = meta_.Execute(meta::RemoveDirectoryOp{cleanup.dir, name, DescribeDeletion()});
      const Code code = StatusOnly(removed).code();
      if (code == Code::kNotEmpty || code == Code::kNotFound || code == Code::kNotDirectory ||
          code == Code::kNotPermitted)
        continue;
      if (!removed) return WithPath(cleanup.path + name, removed.error());
      fs_.vfs().admin().NoteUnlinked(*removed);
      fs_.vfs().kernel_cache().NoteExternalChange(cleanup.dir, name);
    }
    RETURN_IF_ERROR(StatusOnly(Apply(cleanup.dir, cleanup.path, cleanup.successors)));
    if (!cleanup.mtime || options_.dry_run) return {};
    const Status s = StatusOnly(meta_.Execute(meta::SetAttrOp{.inode = cleanup.dir, .mtime = cleanup.mtime}));
    fs_.vfs().kernel_cache().NoteExternalChange(cleanup.dir, "");
    return s.code() == Code::kNotPermitted ? Status() : s;
  }

  meta::Deletion DescribeDeletion() const {
    if (fs_.vfs().admin().trash_retention() == Duration()) return {};
    return {.time = meta_.SharedClock().Wall(), .process = run_id_, .uid = ::geteuid()};
  }

  static Status WithPath(const std::string& path, const Status& error) {
    return {error.code(), fmt::format("failed to import './{}': {}", ToPrintable(path), ErrorText(error))};
  }

  uint64_t ExtentsOf(const Entry& entry) const {
    return (entry.size() + context_.chunk_size - 1) / context_.chunk_size;
  }

  // Sends the entries in batches, and counts them. Returns the results of meta::ImportEntry.
  Result<std::vector<InodeId>> Apply(InodeId dir, const std::string& path, std::span<const Entry> entries) {
    std::vector<InodeId> ids;
    while (ids.size() < entries.size()) {
      RETURN_IF_ERROR(transfer_.status());
      proto::ImportEntriesRequest request;
      for (uint64_t extents = 0; const Entry& entry : entries.subspan(ids.size())) {
        extents += 1 + entry.size() / context_.chunk_size;
        if (extents > kImportPage && request.entry_size() > 0) break;
        *request.add_entry() = entry;
      }
      const auto results = options_.dry_run ? std::vector<InodeId>(static_cast<size_t>(request.entry_size()))
                                            : Send(dir, std::move(request));
      if (!results) return Fail(WithPath(path, results.error()));
      for (const InodeId id : *results) {
        const Entry& entry = entries[ids.size()];
        ids.push_back(id);
        if (S_ISDIR(entry.mode())) continue;
        const char* change = entry.mode() == 0                ? "removed"
                             : entry.replaces_inode_id() != 0 ? "updated"
                                                              : "added";
        if (id || options_.dry_run) {
          transfer_.NoteChange(change, path + entry.name());
        } else {
          transfer_.Report("kept", path + entry.name(),
                           "it was changed locally, or its directory is protected");
        }
      }
    }
    return ids;
  }

  Result<std::vector<InodeId>> Send(InodeId dir, proto::ImportEntriesRequest request) {
    request.set_parent_inode_id(dir.value);
    proto::EncodeDeletion(DescribeDeletion(), &request);
    const auto response = ExtentsOf(request.entry(0)) > meta::kMaxImportedExtents
                              ? SendInSteps(request)
                              : client_.ImportEntries(request);
    // The request may have taken effect even if it has failed.
    std::vector<std::string_view> names;
    for (const Entry& entry : request.entry()) {
      if (!entry.name().empty()) names.push_back(entry.name());
    }
    fs_.vfs().kernel_cache().NoteExternalChanges(dir, names);
    if (!response) return Fail(response.error());
    if (response->inode_id_size() != request.entry_size())
      return Fail(Code::kIo, "malformed ImportEntries reply from the metaserver");
    std::vector<InodeId> ids;
    for (int i = 0; i < request.entry_size(); ++i) {
      const InodeId old(request.entry(i).replaces_inode_id());
      // In a cluster, the leader purges the inode when no mount has it open.
      if (!ids.emplace_back(response->inode_id(i)) || !old || fs_.is_cluster()) continue;
      if (const auto inode = meta_.GetInode(old)) fs_.vfs().admin().NoteUnlinked(*inode);
    }
    return ids;
  }

  // For a request whose only entry has too many extents for one mutation.
  Result<proto::ImportEntriesResponse> SendInSteps(proto::ImportEntriesRequest request) {
    Entry& entry = *request.mutable_entry(0);
    ASSIGN_OR_RETURN(const meta::Inode file, meta_.CreateOpen({.parent = InodeId(request.parent_inode_id()),
                                                               .mode = entry.mode(),
                                                               .uid = entry.uid(),
                                                               .gid = entry.gid()}));
    entry.set_unnamed_inode_id(file.id.value);
    Result<proto::ImportEntriesResponse> response;
    for (uint64_t done = 0; response && done < ExtentsOf(entry); done += meta::kMaxImportedExtents)
      response = IsCancelled() ? Fail(CancelledError()) : client_.ImportEntries(request);
    meta_.NoteClosed(file.id);
    if (!response || std::ranges::count(response->inode_id(), file.id.value) == 0)
      meta_.ReleaseOrphan(file.id);
    return response;
  }

  FileSystem& fs_;
  client::MetaClient& meta_ = fs_.meta();
  client::SnapshotClient& client_ = fs_.maintainer().snapshots().client();
  const meta::FsContext context_ = client_.context();
  const ImportOptions& options_;
  const std::string url_;
  const uint64_t run_id_ = Xxh3(NewUuid());
  uint64_t source_id_ = 0;
  meta::Inode top_;
  Transfer transfer_;
  SourceTree tree_;
  ImportedLinks links_{fs_, options_, tree_, transfer_};
  std::atomic<bool> withheld_ = false;  // The manifest has attributes that need trust.
  Mutex mu_;
  std::vector<Cleanup> cleanups_ CURVEFS_GUARDED_BY(mu_);  // A directory comes after those below it.
};

}  // namespace

Result<ControlFields> ImportTree(FileSystem& fs, const ImportOptions& options, ControlProgress& progress) {
  ASSIGN_OR_RETURN(const auto location,
                   store::cloud::Location::Parse(options.address.url(), /*is_data_store=*/false));
  ASSIGN_OR_RETURN(const auto sources, fs.buckets().ListSources());
  proto::ImportSource source;
  source.set_id(Xxh3(NewUuid()) | 1);
  source.set_top_inode_id(options.top.value);
  for (const proto::ImportSource& earlier : sources) {
    if (earlier.top_inode_id() == options.top.value && earlier.address().url() == location.ToString())
      source = earlier;
  }
  ASSIGN_OR_RETURN(*source.mutable_address(), fs.buckets().Complete(options.address, source.address()));
  ASSIGN_OR_RETURN(const Bucket bucket, fs.buckets().Open(source.address()));
  return Importer(fs, options, bucket, progress).Run(source);
}

Result<ControlFields> CopyImportedData(FileSystem& fs, InodeId top, const PathFilter& filter,
                                       ControlProgress& progress) {
  constexpr uint64_t kBatchChunks = 4'096, kBatchBytes = uint64_t{2} << 30;
  Transfer transfer(progress, {"copied_bytes", "failed"}, /*verbose=*/false);
  const uint64_t losses = fs.vfs().CountLosses(),
                 chunk_size = fs.maintainer().snapshots().client().context().chunk_size;
  struct Chunk {
    std::string path;
    uint64_t bytes = 0;
  };
  std::map<data::ChunkKey, Chunk> batch;
  uint64_t batch_bytes = 0;
  InodeId failed;  // Each file is reported once.
  const auto copy_batch = [&]() -> Status {
    std::vector<data::ChunkKey> keys;
    for (const auto& [key, chunk] : batch) keys.push_back(key);
    const std::vector<Status> statuses = fs.vfs().admin().data().CopyForeign(keys);
    RETURN_IF_ERROR(transfer.status());
    for (size_t i = 0; const auto& [key, chunk] : std::exchange(batch, {})) {
      const Status& s = statuses[i++];
      if (IsOutOfSpace(s.code())) return s;
      if (s.ok()) transfer.Count("copied_bytes", chunk.bytes);
      if (!s.ok() && std::exchange(failed, key.first) != key.first)
        transfer.Report("failed", chunk.path, ErrorText(s));
    }
    batch_bytes = 0;
    return {};
  };
  ASSIGN_OR_RETURN(const meta::Inode dir, fs.meta().GetInode(top));
  // A walk can miss a file that is renamed or cloned meanwhile, so it is repeated until it finds nothing.
  for (bool found = true; std::exchange(found, false) && !failed;) {
    RETURN_IF_ERROR(WalkTree(fs.meta(), dir, [&](const std::string& path, const meta::Inode& file) -> Status {
      if (!file.is_file() || file.bytes == 0) return transfer.status();
      const auto extents = fs.meta().GetChunkRecords(file.id, 0, file.length);
      if (!extents) return extents.error().code() == Code::kNotFound ? Status() : extents.error();
      for (const meta::ChunkRecord& extent : *extents) {
        const auto object = ForeignObject::Decode(extent.foreign);
        if (!object || !(filter.Selects(object->key) || filter.Selects(path))) continue;
        found = true;
        batch.try_emplace({file.id, static_cast<uint32_t>(extent.offset / chunk_size)}, Chunk{path})
            .first->second.bytes += extent.len;
        batch_bytes += extent.len;
        if (batch.size() >= kBatchChunks || batch_bytes >= kBatchBytes) RETURN_IF_ERROR(copy_batch());
      }
      return transfer.status();
    }));
    RETURN_IF_ERROR(copy_batch());
  }
  RETURN_IF_ERROR(fs.vfs().SyncMetadata(losses));
  return transfer.counters();
}

}  // namespace curvefs::fs
