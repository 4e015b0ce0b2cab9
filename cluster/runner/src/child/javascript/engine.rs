//! A QuickJS runtime whose heap can be recorded and restored, and the few calls that `rquickjs` does not wrap.
//!
//! **Invariant:** QuickJS keeps all of a runtime's state in the blocks that it gets from its allocator. Restoring those
//! blocks, and freeing all later ones, therefore undoes everything that code has done. That is much cheaper than a new
//! runtime.
//!
//! Frozen built-ins in a shared context would need no unsafe allocator, but they would break scripts, and could leak
//! between twins.

#![allow(unsafe_code, reason = "an allocator, and calls into C")]

use std::alloc::{self, Layout};
use std::cell::RefCell;
use std::ffi::CStr;
use std::mem::MaybeUninit;
use std::ptr::null_mut;
use std::rc::Rc;

use rquickjs::allocator::Allocator;
use rquickjs::context::intrinsic::{Date, Eval, Json, MapSet, Promise, Proxy, RegExp, TypedArrays};
use rquickjs::{ArrayBuffer, Context, Ctx, Error, Runtime, Value, qjs};

use crate::limits::{MEMORY_BYTES_MAX, STACK_BYTES_MAX};

/// The optional JavaScript built-ins that are enabled in the context.
type BuiltIns = (Date, Eval, Json, MapSet, Promise, Proxy, RegExp, TypedArrays);

/// The header that precedes each allocated block.
#[repr(C, align(16))]
struct Header {
    bytes: usize,
    /// The block's index in [`Heap::blocks`].
    index: usize,
}

/// The blocks of one runtime.
#[derive(Default)]
struct Heap {
    /// The recorded blocks, which are never freed or moved, followed by the blocks allocated since.
    blocks: Vec<*mut Header>,
    /// The contents of the recorded blocks.
    recorded: Vec<Box<[MaybeUninit<u8>]>>,
    bytes: usize,
    is_exhausted: bool,
}

/// Returns the layout of a block and its header. `bytes` must be at most [`MEMORY_BYTES_MAX`].
fn layout(bytes: usize) -> Layout {
    Layout::from_size_align(size_of::<Header>() + bytes, align_of::<Header>()).expect("the size is bounded")
}

impl Heap {
    fn has_room(&mut self, more: usize) -> bool {
        let has_room = more <= MEMORY_BYTES_MAX - self.bytes;
        self.is_exhausted |= !has_room;
        has_room
    }

    fn allocate(&mut self, bytes: usize) -> *mut u8 {
        if !self.has_room(bytes) {
            return null_mut();
        }
        // SAFETY: the layout is not empty, and begins with room for the header.
        unsafe {
            let header = alloc::alloc(layout(bytes)).cast::<Header>();
            if header.is_null() {
                return null_mut();
            }
            header.write(Header { bytes, index: self.blocks.len() });
            self.blocks.push(header);
            self.bytes += bytes;
            header.add(1).cast()
        }
    }

    /// Frees a block, unless it is recorded.
    fn free(&mut self, index: usize) {
        if index < self.recorded.len() {
            return;
        }
        let header = self.blocks.swap_remove(index);
        // SAFETY: each of `blocks` is a live allocation with the layout that its header gives.
        unsafe {
            if let Some(&moved) = self.blocks.get(index) {
                (*moved).index = index;
            }
            self.bytes -= (*header).bytes;
            alloc::dealloc(header.cast(), layout((*header).bytes));
        }
    }

    fn resize(&mut self, index: usize, bytes: usize) -> *mut u8 {
        let header = self.blocks[index];
        // SAFETY: as in `free`. The source and the destination of the copy are both at least as large as the copied
        // size.
        unsafe {
            let before = (*header).bytes;

            if index < self.recorded.len() {
                let copy = self.allocate(bytes);
                if !copy.is_null() {
                    copy.copy_from_nonoverlapping(header.add(1).cast(), before.min(bytes));
                }
                return copy;
            }

            if !self.has_room(bytes.saturating_sub(before)) {
                return null_mut();
            }
            let header = alloc::realloc(header.cast(), layout(before), layout(bytes).size()).cast::<Header>();
            if header.is_null() {
                return null_mut();
            }

            (*header).bytes = bytes;
            self.blocks[index] = header;
            self.bytes = self.bytes - before + bytes;
            header.add(1).cast()
        }
    }

    fn free_unrecorded(&mut self) {
        for index in (self.recorded.len()..self.blocks.len()).rev() {
            self.free(index);
        }
    }
}

impl Drop for Heap {
    fn drop(&mut self) {
        self.recorded.clear();
        self.free_unrecorded();
    }
}

/// The runtime's handle to the heap, which serves as its allocator.
struct SharedHeap(Rc<RefCell<Heap>>);

/// # Safety
/// `block` is a live block of a [`Heap`].
unsafe fn header_of<'a>(block: *mut u8) -> &'a Header {
    // SAFETY: the header precedes the block.
    unsafe { &*block.cast::<Header>().sub(1) }
}

// SAFETY: blocks are aligned to 16 bytes, and have the size that their headers give.
unsafe impl Allocator for SharedHeap {
    fn alloc(&mut self, bytes: usize) -> *mut u8 {
        self.0.borrow_mut().allocate(bytes)
    }

    fn calloc(&mut self, count: usize, size: usize) -> *mut u8 {
        let bytes = count.saturating_mul(size);
        let block = self.alloc(bytes);
        if !block.is_null() {
            // SAFETY: the block has this size.
            unsafe { block.write_bytes(0, bytes) };
        }
        block
    }

    unsafe fn dealloc(&mut self, block: *mut u8) {
        // SAFETY: the caller passes a block of this allocator.
        let index = unsafe { header_of(block) }.index;
        self.0.borrow_mut().free(index);
    }

    unsafe fn realloc(&mut self, block: *mut u8, bytes: usize) -> *mut u8 {
        if block.is_null() {
            return self.alloc(bytes);
        }
        // SAFETY: as in `dealloc`.
        let index = unsafe { header_of(block) }.index;
        self.0.borrow_mut().resize(index, bytes)
    }

    unsafe fn usable_size(block: *mut u8) -> usize {
        // SAFETY: as in `dealloc`.
        unsafe { header_of(block) }.bytes
    }
}

/// A runtime with one context.
pub(super) struct Engine {
    pub(super) context: Context,
    heap: Rc<RefCell<Heap>>,
}

impl Engine {
    pub(super) fn new() -> Result<Self, Error> {
        let heap = Rc::<RefCell<Heap>>::default();
        let runtime = Runtime::new_with_alloc(SharedHeap(Rc::clone(&heap)))?;
        runtime.set_max_stack_size(STACK_BYTES_MAX);
        let context = Context::custom::<BuiltIns>(&runtime)?;
        // SAFETY: the context is live.
        let status = context.with(|ctx| unsafe { qjs::JS_AddIntrinsicAToB(ctx.as_raw().as_ptr()) });
        if status == 0 { Ok(Self { context, heap }) } else { Err(Error::Allocation) }
    }

    /// The size of the heap, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.heap.borrow().bytes
    }

    /// Returns true if an allocation has hit the [`MEMORY_BYTES_MAX`] limit since the last restore.
    pub(super) fn is_exhausted(&self) -> bool {
        self.heap.borrow().is_exhausted
    }

    /// Records the state that [`Self::restore`] returns to.
    pub(super) fn record(&mut self) {
        self.context.runtime().run_gc();
        let mut heap = self.heap.borrow_mut();
        // SAFETY: the block is live, no code runs, and its bytes are read as possibly uninitialised.
        let contents =
            |header: &*mut Header| unsafe { std::slice::from_raw_parts(header.add(1).cast(), (**header).bytes) }.into();
        heap.recorded = heap.blocks.iter().map(contents).collect();
    }

    /// Restores the heap to the recorded state. No finalizer runs.
    ///
    /// # Safety
    /// [`Self::record`] must have been called. Rust must hold the same JavaScript values as at that call, and these
    /// must include every Rust function that existed then.
    pub(super) unsafe fn restore(&mut self) {
        let mut heap = self.heap.borrow_mut();
        heap.free_unrecorded();
        heap.is_exhausted = false;
        for (header, contents) in heap.blocks.iter().zip(&heap.recorded) {
            // SAFETY: a recorded block is never moved or resized.
            unsafe {
                header.add(1).cast::<MaybeUninit<u8>>().copy_from_nonoverlapping(contents.as_ptr(), contents.len())
            };
        }
    }
}

/// A script that is compiled, but has not run.
pub(super) struct Bytecode(rquickjs::Persistent<Value<'static>>);

impl Bytecode {
    /// Compiles a script in strict mode.
    pub(super) fn compile(ctx: &Ctx<'_>, name: &CStr, source: &[u8]) -> Result<Self, Error> {
        let terminated = [source, &[0]].concat();
        let flags = qjs::JS_EVAL_TYPE_GLOBAL | qjs::JS_EVAL_FLAG_STRICT | qjs::JS_EVAL_FLAG_COMPILE_ONLY;
        // SAFETY: the source ends with a NUL, and the caller of `JS_Eval` owns the result.
        let compiled = unsafe {
            let raw = qjs::JS_Eval(
                ctx.as_raw().as_ptr(),
                terminated.as_ptr().cast(),
                source.len() as _,
                name.as_ptr(),
                flags as _,
            );
            owned(ctx, raw)?
        };
        Ok(Self(rquickjs::Persistent::save(ctx, compiled)))
    }

    /// Runs the script's top level.
    pub(super) fn run(&self, ctx: &Ctx<'_>) -> Result<(), Error> {
        let compiled = self.0.clone().restore(ctx)?;
        let context = ctx.as_raw().as_ptr();
        // SAFETY: the value is bytecode of this runtime. `JS_EvalFunction` consumes one reference to it, and the caller
        // owns the result.
        unsafe { owned(ctx, qjs::JS_EvalFunction(context, qjs::JS_DupValue(context, compiled.as_raw()))).map(drop) }
    }
}

/// Copies a buffer's bytes. Returns an empty vector for a detached buffer.
pub(super) fn bytes_of(buffer: &ArrayBuffer<'_>) -> Vec<u8> {
    // SAFETY: no JavaScript runs while the bytes are borrowed, so the buffer cannot be resized.
    unsafe { buffer.as_bytes() }.unwrap_or_default().to_vec()
}

/// Runs promise callbacks until none are pending. `Ctx::drain_jobs` is not used, since it would keep an exception
/// across [`Engine::restore`].
pub(super) fn run_jobs(ctx: &Ctx<'_>) -> Result<(), Error> {
    loop {
        // SAFETY: the context is live.
        match unsafe { qjs::JS_ExecutePendingJob(qjs::JS_GetRuntime(ctx.as_raw().as_ptr()), &mut null_mut()) } {
            0 => return Ok(()),
            ..0 => return Err(Error::Exception),
            _ => {}
        }
    }
}

/// # Safety
/// `raw` is the result of a call in this context, and is owned by the caller.
unsafe fn owned<'js>(ctx: &Ctx<'js>, raw: qjs::JSValue) -> Result<Value<'js>, Error> {
    // SAFETY: guaranteed by this function's safety contract.
    unsafe { if qjs::JS_IsException(raw) { Err(Error::Exception) } else { Ok(Value::from_raw(ctx.clone(), raw)) } }
}
