#include "fs/file_system.h"

#include <unistd.h>

#include <utility>

#include "fs/backend.h"
#include "fs/control_commands.h"
#include "fs/mount_source.h"
#include "vfs/vfs_impl.h"

namespace curvefs::fs {

Result<std::unique_ptr<FileSystem>> FileSystem::Open(std::string source, FileSystemOptions options) {
  return Open(Disk::Posix(), Clock::System(), std::move(source), std::move(options));
}

Result<std::unique_ptr<FileSystem>> FileSystem::Open(Disk& disk, const Clock& clock, std::string source,
                                                     FileSystemOptions options,
                                                     std::unique_ptr<object::ObjectStore> store) {
  std::unique_ptr<FileSystem> fs(new FileSystem);
  fs->is_cluster_ = IsClusterSource(source);
  if (fs->is_cluster_) {
    ASSIGN_OR_RETURN(fs->backend_, MakeClusterBackend(disk, source));
  } else {
    fs->backend_ = MakeStandaloneBackend(disk, clock, std::move(source), std::move(store));
  }
  RETURN_IF_ERROR(fs->Init(disk, clock, std::move(options)));
  return fs;
}

Status FileSystem::Init(Disk& disk, const Clock& clock, FileSystemOptions options) {
  on_pending_uploads_ = std::move(options.on_pending_uploads);

  ASSIGN_OR_RETURN(Backend::Store store, backend_->OpenStore(options));
  opened_ = std::move(store.opened);
  read_only_ = options.vfs.read_only || store.read_only || !opened_.writable.ok();
  options.vfs.read_only = read_only_;
  if (store.owner) {
    const StackUse use = read_only_ ? StackUse::kMountReadOnly : StackUse::kMount;
    ASSIGN_OR_RETURN(stack_, MakeDataStack(disk, *store.owner, std::move(opened_.store), options.stack, use,
                                           store.new_key));
  } else {
    stack_.objects = std::move(opened_.store);
  }
  RETURN_IF_ERROR(backend_->OpenMetadata(options, opened_, stack_));

  if (store.in_s3) TuneForS3(options.objects, &options.data);
  if (store.encrypted) RETURN_IF_ERROR(TuneForEncryption(&options.data));
  RETURN_IF_ERROR(backend_->ConfigureVfs(&options));
  options.vfs.config_text =
      backend_->ConfigText() + (read_only_ ? "fs.read_only = true\n" : "") + options.vfs.config_text;
  AddControlCommands(control_, *this);
  options.vfs.control = [this](const std::string& request, vfs::ControlReply& reply) {
    control_.Serve(request, reply);
  };
  options.vfs.control_uid = ::geteuid();

  vfs_ = std::make_unique<vfs::VfsImpl>(backend_->meta(), *stack_.objects, options.data, options.vfs, clock);
  backend_->AttachVfs(*vfs_);
  if (!read_only_ && backend_->expires_trash()) trash_ = std::make_unique<TrashLoop>(*vfs_);
  return {};
}

FileSystem::~FileSystem() {
  if (backend_ == nullptr) return;
  backend_->DetachVfs();
  trash_.reset();
  vfs_.reset();
  backend_->CloseMetadata();
}

Status FileSystem::Shutdown() {
  // In a cluster the trash thread may be blocked on a metaserver until ShutdownMetadata cancels its request.
  if (!is_cluster_) trash_.reset();
  if (Status flushed = vfs_->Shutdown(); !flushed.ok()) {
    backend_->OnFlushFailed();
    opened_.give_up();  // Background retries must not delay the exit.
    return flushed;
  }
  RETURN_IF_ERROR(backend_->ShutdownMetadata());
  trash_.reset();
  if (stack_.cache != nullptr) RETURN_IF_ERROR(FinishUploads());
  if (opened_.ownership) opened_.ownership->Finish();
  opened_.give_up();  // Any remaining request, such as a prefetch, is no longer needed.
  RETURN_IF_ERROR(backend_->MarkClean());
  return CheckNoUploadsLost(stack_.cache);
}

Status FileSystem::FinishUploads() {
  const auto keep_waiting = [this](uint64_t objects, uint64_t bytes) {
    return !gave_up_ && (!on_pending_uploads_ || on_pending_uploads_(objects, bytes));
  };
  ASSIGN_OR_RETURN(const bool finished, DrainUploads(*stack_.cache, backend_->name(), keep_waiting));
  return finished ? backend_->OnUploadsFinished() : Status();
}

void FileSystem::GiveUp() {
  gave_up_ = true;
  backend_->GiveUp();
}

client::MetaClient& FileSystem::meta() {
  return backend_->meta();
}

InodeId FileSystem::root() const {
  return backend_->root();
}

const FsDir* FileSystem::dir() const {
  return backend_->dir();
}

metaserver::Copyset* FileSystem::copyset() {
  return backend_->copyset();
}

}  // namespace curvefs::fs
